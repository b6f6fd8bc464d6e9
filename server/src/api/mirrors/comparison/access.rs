//! Compares ACLs, users and quotas.

use std::collections::BTreeSet;

use millrace_metadata::access::{QuotaEntity, Quotas};
use millrace_metadata::acl::content;
use millrace_metadata::controller::mirror_acls::covered;
use millrace_metadata::mirrors::Mirror;
use millrace_metadata::record::AccessControlEntry;
use millrace_metadata::{MetadataImage, acl};

use crate::api::Broker;
use crate::api::mirrors::access::future_names;
use crate::api::mirrors::state::open_topics;
use crate::mirror::access::{self, Listing};
use crate::mirror::source::{Source, SourceView};
use crate::protocol::messages::millrace_mirror::MirrorDifference as Difference;
use crate::sasl::Mechanism;
use crate::sasl::scram::ScramHash;

const ACL: &str = "acl";
/// By their numbers, from [`acl::ALL`] on.
const OPERATIONS: [&str; 14] = [
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
    "CreateTokens",
    "DescribeTokens",
    "TwoPhaseCommit",
];

/// The source's brokers and the mirror itself need these permissions on the source's cluster, and not on this one.
const OF_NODES: [&str; 3] = ["ClusterAction", "Describe", "DescribeConfigs"];

type Contents<'a> = BTreeSet<([i8; 4], [&'a str; 3])>;

pub(super) async fn compare(
    broker: &Broker,
    source: &Source,
    view: &SourceView,
    image: &MetadataImage,
    mirror: Mirror<'_>,
) -> Result<Vec<Difference>, String> {
    let denied = |kind, what: &str, operation: &str| {
        let detail = format!(
            "{what} cannot be compared: the user needs {operation} on the source's cluster"
        );
        vec![Difference::lasting(kind, "", detail)]
    };
    let lasting = |detail: &str| vec![Difference::lasting(ACL, "", detail)];
    let allows_unprotected = broker.config.authorizer.as_ref().map(|it| it.allows_unprotected);
    let acls = match (access::acls(source).await?, allows_unprotected) {
        (Listing::Absent, Some(false)) => {
            lasting("the source lets every client do everything, and this cluster requires ACLs")
        }
        (Listing::Absent, _) => Vec::new(),
        (_, None) => lasting(
            "the source has an authorizer, and this cluster lets every client do everything",
        ),
        (Listing::Denied, _) => denied(ACL, "ACLs", "Describe"),
        (Listing::Found(theirs), Some(is_open)) => {
            let future = future_names(source, image, mirror.name, &theirs).await?;
            let mut found = compare_acls(image, mirror, &theirs, &future);
            if is_open && !access::allows_unprotected(source, view).await? {
                found.extend(lasting("this cluster has allow.everyone.if.no.acl.found=true, and the source does not show that it has"));
            }
            found
        }
    };
    let users = match access::users(source).await? {
        Listing::Absent => Vec::new(),
        Listing::Denied => denied("user", "users", "Describe"),
        Listing::Found(theirs) => {
            let missing = theirs.iter().filter(|it| !image.access.credentials.contains_key(it));
            Vec::from_iter(missing.map(|(code, name)| {
                let mechanism = ScramHash::from_code(*code).map_or("SCRAM", |it| Mechanism::Scram(it).name());
                let detail = format!("user {name:.200} has no password for {mechanism} here, and passwords cannot be copied");
                Difference::lasting("user", "", detail)
            }))
        }
    };
    let quotas = match access::quotas(source).await? {
        Listing::Absent => Vec::new(),
        Listing::Denied => denied("quota", "quotas", "DescribeConfigs"),
        Listing::Found(records) => {
            let mut theirs = Quotas::default();
            records.iter().for_each(|it| theirs.apply(it));
            compare_quotas(&image.quotas, &theirs)
        }
    };
    Ok([acls, users, quotas].concat())
}

/// For a mirrored topic, the ACLs of both clusters have to be the same. For other resources, this cluster may have more of its own.
/// `future` are the names and prefixes of topics that clients may create after the switch.
fn compare_acls(
    image: &MetadataImage,
    mirror: Mirror<'_>,
    theirs: &[AccessControlEntry],
    future: &BTreeSet<String>,
) -> Vec<Difference> {
    let topics = Vec::from_iter(open_topics(image, mirror.name).map(|it| it.name));
    let ours = image.access.acls.values().map(|it| &**it);
    let (here, there) = (ours.clone().map(content).collect(), theirs.iter().map(content).collect());
    let compared = ours.filter(|it| it.resource_type == acl::TOPIC || mirror.has_copied_acl(it.id));
    let sides =
        theirs.iter().map(|it| (it, &here, true)).chain(compared.map(|it| (it, &there, false)));
    let differences = sides.filter_map(|(entry, other, is_theirs): (_, &Contents<'_>, _)| {
        let is_of_nodes = (entry.resource_type, entry.permission_type)
            == (acl::CLUSTER, acl::ALLOW)
            && OF_NODES.contains(&operation_of(entry));
        if is_of_nodes || other.contains(&content(entry)) {
            return None;
        }
        let (name, covered) = (entry.resource_name.as_str(), covered(&topics, entry));
        let is_exact = entry.pattern_type == acl::LITERAL && name != acl::WILDCARD;
        let is_switched = is_exact && mirror.source_id_of(&image.configs, name).is_some();
        let lacks = |topic: &&str| !has_equivalent(other, entry, topic, true);
        let topic = match covered {
            _ if entry.resource_type != acl::TOPIC => "",
            [only] if lacks(only) => only,
            _ if covered.iter().any(lacks) => "",
            _ if !is_theirs || is_switched || (covered.is_empty() && !future.contains(name)) => {
                return None;
            }
            _ if has_equivalent(other, entry, name, is_exact) => return None,
            _ => name,
        };
        let side = if is_theirs { "the source" } else { "this cluster" };
        Some(Difference::lasting(
            ACL,
            topic,
            format!("only {side} has the ACL that {}", describe(entry)),
        ))
    });
    differences.collect()
}

/// Whether `entries` have the rule of `entry` for a topic with this name, or else for all topics with this prefix.
fn has_equivalent(
    entries: &Contents<'_>,
    entry: &AccessControlEntry,
    name: &str,
    is_exact: bool,
) -> bool {
    let ([kind, _, operation, permission], [_, principal, host]) = content(entry);
    let prefixes = (1..=name.len()).filter_map(|end| Some((acl::PREFIXED, name.get(..end)?)));
    let literals = is_exact.then_some(name).into_iter().chain([acl::WILDCARD]);
    literals.map(|it| (acl::LITERAL, it)).chain(prefixes).any(|(pattern, name)| {
        entries.contains(&([kind, pattern, operation, permission], [name, principal, host]))
    })
}

fn operation_of(entry: &AccessControlEntry) -> &'static str {
    let at = usize::try_from(entry.operation.saturating_sub(acl::ALL)).ok();
    at.and_then(|at| OPERATIONS.get(at)).unwrap_or(&"an unknown operation")
}

fn describe(entry: &AccessControlEntry) -> String {
    let verb = if entry.permission_type == acl::DENY { "denies" } else { "allows" };
    let operation = operation_of(entry);
    let kind = match entry.resource_type {
        acl::TOPIC => "topic",
        acl::GROUP => "group",
        acl::TRANSACTIONAL_ID => "transactional id",
        acl::CLUSTER => "cluster",
        _ => "user or token",
    };
    let pattern = if entry.pattern_type == acl::PREFIXED { "prefix " } else { "" };
    let AccessControlEntry { principal, host, resource_name, .. } = entry;
    format!(
        "{verb} {principal:.200} from {host:.200} {operation} on {kind} {pattern}{resource_name:.250}"
    )
}

/// This cluster may have further entities.
fn compare_quotas(ours: &Quotas, theirs: &Quotas) -> Vec<Difference> {
    let mut found = Vec::new();
    for (entity, limits) in theirs.entities.iter() {
        let own = ours.entities.get(entity).cloned().unwrap_or_default();
        for name in BTreeSet::from_iter(limits.keys().chain(own.keys())) {
            let [there, here] =
                [limits, &own].map(|it| it.get(name).map_or("not set".to_owned(), f64::to_string));
            if there != here {
                let detail = format!(
                    "{}: {name:.200} is {there} in the source, and {here} here",
                    name_of(entity)
                );
                found.push(Difference::lasting("quota", "", detail));
            }
        }
    }
    found
}

fn name_of(entity: &QuotaEntity) -> String {
    let parts = entity
        .iter()
        .map(|(kind, name)| format!("{kind:.200} {:.200}", name.as_deref().unwrap_or("<default>")));
    Vec::from_iter(parts).join(", ")
}
