//! Tells a cluster from its copies, which have the same id. Only one of them holds the prefix, and another one needs `storage take-over`.
//!
//! A copy of a quorum runs only after `recover-quorum`, which changes [`MetadataImage::recovery`]. A single node has no quorum, so it keeps a
//! random token on its disk and in the store, and replaces it regularly. A copy of its disk has an outdated one.
//!
//! [`MetadataImage::recovery`]: millrace_engine::metadata::MetadataImage::recovery

use std::cell::{Cell, RefCell};
use std::{fmt, io};

use millrace_engine::metadata::support::is_tiered;
use millrace_engine::types::{Nanos, TimestampMs};
use millrace_store::{Condition, ErrorKind, Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::checkpoint::format::folder;
use crate::{Host, Tiering, TieringError};

/// The file with the tokens of a single node, in its first log directory.
pub const TOKEN_FILE: &str = "millrace-bucket-tokens";
const NAME: &str = "holder.json";
const BYTES_MAX: usize = 4_096;
/// Only `storage take-over` puts a token that begins like this into the store.
const CLAIM_PREFIX: &str = "copy";

/// The content of the object. Without one, the cluster that has never been copied holds the prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The last recovery of its quorum, or 0.
    pub recovery: i64,
    /// The token of a single node. Empty for a cluster.
    pub token: String,
    /// When a broker wrote the object, or 0.
    pub time_ms: TimestampMs,
    /// Whether an operator has declared this place the right one.
    pub is_taken_over: bool,
}

impl Holder {
    /// Reads the holder among the clusters with this id, and the condition for replacing it.
    ///
    /// # Errors
    /// The store has failed, or the object is malformed.
    pub async fn read(
        store: &dyn Store,
        prefix: &str,
        cluster_id: &str,
    ) -> Result<(Option<Self>, Condition), StoreError> {
        let object = match store.get(&key(prefix, cluster_id), BYTES_MAX as u64).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                return Ok((None, Condition::Absent));
            }
            other => other?,
        };
        let holder = serde_json::from_slice(&object.bytes).map_err(|error| {
            StoreError::corrupt(format!(
                "{NAME} is malformed: {error} (delete it if no copy of this cluster runs)"
            ))
        })?;
        Ok((Some(holder), Condition::Matches(object.version)))
    }

    /// Makes this the holder. The previous one may write until its lease has passed.
    ///
    /// # Errors
    /// The store has failed, or `condition` does not hold.
    pub async fn write(
        &self,
        store: &dyn Store,
        (prefix, cluster_id): (&str, &str),
        condition: Condition,
    ) -> Result<Condition, StoreError> {
        let json = serde_json::to_vec(self).expect("strings and numbers are valid JSON");
        store.put_if(&key(prefix, cluster_id), json.into(), condition).await.map(Condition::Matches)
    }
}

/// Names one copy of a cluster. A broker that is refused tells it to the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// [`Holder::recovery`].
    pub recovery: i64,
    /// [`Holder::token`].
    pub token: String,
    /// `cluster.id`.
    pub cluster_id: String,
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.recovery, self.token, self.cluster_id)
    }
}

impl std::str::FromStr for Claim {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (recovery, rest) = text.split_once(':')?;
            let (token, id) = rest.split_once(':').filter(|(_, id)| !id.is_empty())?;
            Some(Self {
                recovery: recovery.parse().ok()?,
                token: token.into(),
                cluster_id: id.into(),
            })
        };
        parse().ok_or("copy the claim from the log of a broker, or from `millrace-tools health`")
    }
}

/// The content of [`TOKEN_FILE`] for a restored backup, with which it holds no prefix that is in use.
#[must_use]
pub fn tokens_of_copy(random: u128) -> String {
    to_text(&[format!("{CLAIM_PREFIX}{random:x}")])
}

/// What this broker knows about its own claim.
#[derive(Default)]
pub(crate) struct Standing {
    /// The recovery under which this process has last held the prefix.
    held: Cell<Option<i64>>,
    /// Those of a single node, oldest first. The store has one of them, unless it has none.
    tokens: RefCell<Vec<String>>,
    next_rotation: Cell<Nanos>,
}

/// Checks that this cluster is the holder, and keeps the object current. No broker has written to a prefix that `is_unused`.
pub(crate) async fn keep(tiering: &Tiering, is_unused: bool) -> Result<(), TieringError> {
    let Tiering { host, store, config, standing, .. } = tiering;
    let place = (config.key_prefix.as_str(), host.cluster_id());
    let tokens = load_tokens(tiering).await?;
    let (found, condition) = Holder::read(&**store, place.0, place.1).await?;
    let (image, is_restored) = (host.image(), tokens.first().is_some_and(|it| is_claim(it)));
    let (recovery, old) = (image.recovery(), found.clone().unwrap_or_default());
    // A lifecycle rule may remove the object, which a cluster writes only once.
    let has_held = standing.held.get() == Some(recovery);
    // A broker that runs through a recovery is no copy.
    let has_quorum = [Some(recovery), standing.held.get()].contains(&Some(old.recovery))
        || (found.is_none() && (has_held || has_noted_recovery(tiering, recovery).await?));
    let has_token = !host.is_single_node()
        || if old.token.is_empty() { !is_restored } else { tokens.contains(&old.token) };
    if !(has_quorum && has_token || found.is_none() && is_unused) {
        return Err(TieringError::NotAdmitted(format!(
            "{} is held by another copy of this cluster, or by this one before it was restored or recovered (in a drill, leave it so; \
             if the original is gone for good, run {})",
            config.location(),
            command(tiering).await?
        )));
    }
    let mut new = Holder { recovery, ..old.clone() };
    let is_due = host.now() >= standing.next_rotation.get()
        && image.topics.iter().any(|it| is_tiered(&image.configs, &it.name));
    if host.is_single_node() && (is_due || !has_token) {
        new.token = next_token(tiering, &tokens, &old.token).await.unwrap_or(new.token);
    }
    if new != old {
        // Only deletions can free a full bucket, so the stored token stays valid if its successor cannot be written.
        let is_optional = has_token && recovery == old.recovery;
        new.time_ms = host.wall_ms();
        if let Err(error) = new.write(&**store, place, condition).await
            && (error.kind == ErrorKind::Conflict || !is_optional)
        {
            return Err(error.into());
        }
        standing.next_rotation.set(host.now().plus_ms(host.settings().checkpoint_interval_ms));
    }
    standing.held.set(Some(recovery));
    Ok(())
}

/// The command with which an operator gives the prefix to this cluster.
pub(crate) async fn command(tiering: &Tiering) -> Result<String, TieringError> {
    let (host, mut tokens) = (&tiering.host, load_tokens(tiering).await?);
    // The original may know every other token.
    if tokens.last().is_some_and(|it| !is_claim(it)) {
        tokens.push(format!("{CLAIM_PREFIX}{}", random_token(&**host)));
        save_tokens(tiering, &tokens).await;
        tiering.standing.tokens.replace(tokens.clone());
    }
    let (token, cluster_id) = (tokens.pop().unwrap_or_default(), host.cluster_id().to_owned());
    let claim = Claim { recovery: host.image().recovery(), token, cluster_id };
    Ok(format!("`millrace-tools storage take-over --config FILE --claim {claim}`"))
}

/// The key of the list of the topics that have survived a recovery.
pub(crate) fn recovery_key(tiering: &Tiering, recovery: i64) -> String {
    let folder = folder(&tiering.config.key_prefix, tiering.host.cluster_id());
    format!("{folder}recovery-{recovery}.json")
}

/// Whether the cluster has written to the prefix since this recovery, under a release that had no holders.
async fn has_noted_recovery(tiering: &Tiering, recovery: i64) -> Result<bool, StoreError> {
    match tiering.store.get_range(&recovery_key(tiering, recovery), 0..1).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// The successor of the token that the store has, once it is on the disk. That of a failed attempt is used again, because its request may
/// still arrive.
async fn next_token(tiering: &Tiering, tokens: &[String], stored: &str) -> Option<String> {
    // The first token of a node is never stored, because a copy of any age may have it.
    let position = tokens.iter().position(|it| it == stored).unwrap_or(0);
    let unused = tokens.iter().skip(position + 1).find(|it| !is_claim(it));
    let next = unused.cloned().unwrap_or_else(|| random_token(&*tiering.host));
    let mut kept = tokens[position..].to_vec();
    kept.extend(unused.is_none().then(|| next.clone()));
    save_tokens(tiering, &kept).await.then(|| {
        tiering.standing.tokens.replace(kept);
        next
    })
}

/// A single node has at least one token, and a broker of a cluster none.
async fn load_tokens(tiering: &Tiering) -> Result<Vec<String>, TieringError> {
    let Tiering { host, standing, .. } = tiering;
    if host.is_single_node() && standing.tokens.borrow().is_empty() {
        let bytes = match host.read_file(TOKEN_FILE.to_owned(), BYTES_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| {
                TieringError::Unavailable(format!("cannot read {TOKEN_FILE}: {error}"))
            })?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let is_token =
            |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric());
        let mut tokens = Vec::from_iter(text.lines().skip(1).filter(is_token).map(str::to_owned));
        if tokens.is_empty() {
            tokens.push(random_token(&**host));
            save_tokens(tiering, &tokens).await;
        }
        standing.tokens.replace(tokens);
    }
    Ok(standing.tokens.borrow().clone())
}

/// A failure is no error, because only uploads can free a full disk.
async fn save_tokens(tiering: &Tiering, tokens: &[String]) -> bool {
    tiering.host.write_file(TOKEN_FILE.to_owned(), to_text(tokens).into()).await.is_ok()
}

fn to_text(tokens: &[String]) -> String {
    format!("0\n{}\n", tokens.join("\n"))
}

fn random_token(host: &dyn Host) -> String {
    format!("{:016x}", host.random())
}

fn is_claim(token: &str) -> bool {
    token.starts_with(CLAIM_PREFIX)
}

fn key(prefix: &str, cluster_id: &str) -> String {
    format!("{}{NAME}", folder(prefix, cluster_id))
}
