//! Refuses ACLs, credentials, tokens and quotas for which a broker has no memory. It would have to load them at each start.

use super::Controller;
use super::call::ControllerCall;
use super::error::ControllerError;
use super::replica_limits::LIMIT_SETTING;
use crate::access::quota_entity;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

/// The limit is this many times the lowest limit of partitions among the brokers.
const ENTRIES_PER_PARTITION: usize = 2;
/// So many entries are always allowed.
const ENTRIES_MIN: usize = 20_000;

impl Controller {
    /// How many entries there may be after a call. A mirror has no limit, because a part of its ACLs could allow too much.
    pub(super) fn access_entries_max(&self, call: &ControllerCall) -> Option<usize> {
        use ControllerCall as C;
        let (C::CreateAcls(_)
        | C::AlterScramCredentials(_)
        | C::CreateToken(_)
        | C::AlterClientQuotas(_)) = call
        else {
            return None;
        };
        let brokers = self.image.cluster.brokers.keys();
        let limits = brokers.filter_map(|id| self.replicas_max(&self.image, *id));
        Some(limits.min()?.saturating_mul(ENTRIES_PER_PARTITION).max(ENTRIES_MIN))
    }
}

/// Changes and deletions always pass.
pub(super) fn check(
    image: &MetadataImage,
    records: &[MetadataRecord],
    limit: usize,
) -> Result<(), ControllerError> {
    let (access, quotas) = (&image.access, &image.quotas.entities);
    let is_new = |record: &&MetadataRecord| match record {
        MetadataRecord::AccessControlEntry(_) => true,
        MetadataRecord::UserScramCredential(it) => {
            !access.credentials.contains_key(&(it.mechanism, it.name.to_string()))
        }
        MetadataRecord::DelegationToken(it) => !access.tokens.contains_key(it.token_id.as_str()),
        MetadataRecord::ClientQuota(it) => !it.remove && !quotas.contains_key(&quota_entity(it)),
        _ => false,
    };
    let added = records.iter().filter(is_new).count();
    let total =
        added + access.acls.len() + access.credentials.len() + access.tokens.len() + quotas.len();
    // Any user can create tokens, which must not keep an operator from adding a denial.
    let is_token = |record: &MetadataRecord| matches!(record, MetadataRecord::DelegationToken(_));
    let limit = if records.iter().any(is_token) { limit - limit / 8 } else { limit };
    if added == 0 || total <= limit {
        return Ok(());
    }
    Err(ControllerError::PolicyViolation(format!(
        "There would be {total} ACLs, credentials, tokens and quotas, but a broker has memory for {limit}. \
         Delete some, give the brokers more memory, or raise {LIMIT_SETTING}."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image_builder::ImageBuilder;
    use crate::record::{AccessControlEntry, DelegationToken};

    #[test]
    fn tokens_leave_an_eighth_of_the_limit_to_acls() {
        let token = |id: &str| {
            MetadataRecord::from(DelegationToken { token_id: id.into(), ..Default::default() })
        };
        let mut builder = ImageBuilder::new(&MetadataImage::default());
        for id in 0..7 {
            builder.apply(token(&id.to_string())).unwrap();
        }
        let passes = |record, limit| check(builder.image(), &[record], limit).is_ok();
        assert_eq!(
            [passes(token("new"), 8), passes(token("new"), 9), passes(token("0"), 1)],
            [false, true, true]
        );
        let acl = || AccessControlEntry::default().into();
        assert_eq!([passes(acl(), 7), passes(acl(), 8)], [false, true]);
    }
}
