//! The lines that `JavaLoad.java` prints.

/// Times are nanoseconds since the start of the load, and `bytes` is the size of a record's value.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    Ready,
    Acked {
        scheduled_ns: u64,
        sent_ns: u64,
        at_ns: u64,
        bytes: u64,
    },
    Consumed {
        scheduled_ns: u64,
        at_ns: u64,
        bytes: u64,
    },
    /// With the requests that were sent after the warm-up.
    Finished {
        produce_requests: u64,
        fetch_requests: u64,
    },
    Failed(String),
}

impl Event {
    /// `None` for other lines, such as warnings of the JVM.
    pub fn parse(line: &str) -> Option<Self> {
        let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut numbers = rest.split(' ');
        let mut next = || numbers.next()?.parse().ok();
        Some(match name {
            "ready" => Self::Ready,
            "acked" => Self::Acked {
                scheduled_ns: next()?,
                sent_ns: next()?,
                at_ns: next()?,
                bytes: next()?,
            },
            "consumed" => Self::Consumed { scheduled_ns: next()?, at_ns: next()?, bytes: next()? },
            "finished" => Self::Finished { produce_requests: next()?, fetch_requests: next()? },
            "failed" => Self::Failed(rest.to_owned()),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_events_are_parsed() {
        let acked = Event::Acked { scheduled_ns: 1, sent_ns: 2, at_ns: 3, bytes: 4 };
        assert_eq!(Event::parse("acked 1 2 3 4"), Some(acked));
        assert_eq!(
            Event::parse("failed no such topic"),
            Some(Event::Failed("no such topic".into()))
        );
        for line in ["acked 1 2 3", "consumed 1 x 3", "[warning] no large pages", ""] {
            assert_eq!(Event::parse(line), None, "{line}");
        }
    }
}
