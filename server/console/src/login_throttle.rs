//! Limits the rate of failed logins from each address. A limit for each user would let anybody lock that user out.

use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// After a burst of failures, an address gets one attempt in each interval.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(6);
const ADDRESSES_MAX: usize = 4096;

/// For each network, the time at which its failures are forgotten.
#[derive(Default)]
pub(crate) struct LoginThrottle(Vec<(IpAddr, Instant)>);

impl LoginThrottle {
    /// Counts an attempt as failed in advance, so that parallel attempts count too. The error is the time to wait.
    pub(crate) fn charge(&mut self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        self.0.retain(|(_, until)| *until > now);
        if let Some(until) = self.entry(address) {
            let wait = (*until - now).saturating_sub(INTERVAL * (BURST - 1));
            if !wait.is_zero() {
                return Err(wait);
            }
            *until += INTERVAL;
            return Ok(());
        }
        if self.0.len() >= ADDRESSES_MAX {
            self.0.swap_remove((0..self.0.len()).min_by_key(|it| self.0[*it].1).unwrap_or(0));
        }
        self.0.push((network(address), now + INTERVAL));
        Ok(())
    }

    /// Takes back the charge for an attempt that was not refused. Earlier failures remain.
    pub(crate) fn refund(&mut self, address: IpAddr) {
        if let Some(until) = self.entry(address) {
            *until -= INTERVAL;
        }
    }

    fn entry(&mut self, address: IpAddr) -> Option<&mut Instant> {
        self.0.iter_mut().find(|it| it.0 == network(address)).map(|it| &mut it.1)
    }
}

/// A machine with IPv6 can choose the lower half of its address.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_slow_down_their_network_despite_successes() {
        let (mut throttle, now) = (LoginThrottle::default(), crate::sync::now());
        let [one, neighbour, other] =
            ["2001:db8::1", "2001:db8::2", "2001:db8:1::1"].map(|it| it.parse().unwrap());
        for _ in 0..BURST {
            assert_eq!(throttle.charge(one, now), Ok(()));
            throttle.refund(one);
            assert_eq!(throttle.charge(one, now), Ok(()));
        }
        assert_eq!(throttle.charge(neighbour, now), Err(INTERVAL));
        assert_eq!(throttle.charge(other, now), Ok(()));
        assert_eq!(throttle.charge(one, now + INTERVAL), Ok(()));
        assert_eq!(throttle.charge(one, now + INTERVAL), Err(INTERVAL));
    }
}
