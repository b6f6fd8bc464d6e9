//! Tells a cluster from its copies, which have the same id. Only one of them holds the prefix, and another one needs `storage take-over`.
//!
//! A backup of a quorum runs only after `recover-quorum`, which changes [`MetadataImage::recovery`]. A single node has no quorum, so it keeps a
//! random token on its disk and in the store, and replaces it regularly. A copy of its disk has an outdated one. Copies that pass
//! both tests are left to `rivals`.
//!
//! [`MetadataImage::recovery`]: millrace_metadata::MetadataImage::recovery

use std::cell::{Cell, RefCell};
use std::{fmt, io};

use millrace_formats::types::{Nanos, TimestampMs};
use millrace_metadata::support::is_tiered;
use millrace_store::{Condition, ErrorKind, Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::checkpoint::format::folder;
use crate::{Host, Tiering, TieringError, rivals};

/// The file with the tokens of a single node, in its first log directory.
pub const TOKEN_FILE: &str = "millrace-bucket-tokens";
const NAME: &str = "holder.json";
const OBJECT_BYTES_MAX: u64 = 1 << 20;
const FILE_BYTES_MAX: usize = 4_096;
const ATTEMPTS_MAX: u32 = 12;
/// The longest pause after a first conflict. It doubles, because all brokers of a cluster may start at once.
const CONFLICT_PAUSE_MS: u64 = 20;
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
    /// A random number that changes whenever the two lists begin anew, which ends all rejections.
    #[serde(default)]
    pub generation: u64,
    /// The registrations of the brokers that use the prefix, in the order of their starts.
    #[serde(default)]
    pub runs: Vec<String>,
    /// Those that an earlier broker of the list does not know.
    #[serde(default)]
    pub rejected: Vec<String>,
}

impl Holder {
    /// The holder after a take-over. `random` has to differ between take-overs.
    #[must_use]
    pub fn taking_over(claim: &Claim, random: u64) -> Self {
        let (recovery, token) = (claim.recovery, claim.token.clone());
        let new = Self { recovery, is_taken_over: true, generation: random, ..Self::default() };
        if token.is_empty() || is_claim(&token) {
            Self { token, ..new }
        } else {
            Self { runs: vec![token], ..new }
        }
    }

    /// Reads the holder among the clusters with this id, and the condition for replacing it.
    ///
    /// # Errors
    /// The store has failed, or the object is malformed.
    pub async fn read(
        store: &dyn Store,
        prefix: &str,
        cluster_id: &str,
    ) -> Result<(Option<Self>, Condition), StoreError> {
        let object = match store.get(&key(prefix, cluster_id), OBJECT_BYTES_MAX).await {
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
    /// The [`Holder::token`] of a single node, or one of the [`Holder::runs`] of a cluster.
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

/// The result of one attempt to hold the prefix.
enum Attempt {
    Held,
    /// The attempt has to be repeated at this time.
    Wait(Nanos),
    /// Another broker has written the object first.
    Conflict,
}

/// Checks that this cluster is the holder, and keeps the object current. No broker has written to a prefix that `is_unused`. If that took
/// several attempts, returns when the last one began.
pub(crate) async fn keep(
    tiering: &Tiering,
    is_unused: bool,
    lease_ms: u64,
) -> Result<Option<Nanos>, TieringError> {
    let host = &tiering.host;
    for count in 0..ATTEMPTS_MAX {
        let began = host.now();
        match attempt(tiering, is_unused, lease_ms).await? {
            Attempt::Held => return Ok((count > 0).then_some(began)),
            Attempt::Wait(end) => host.sleep_until(end).await,
            Attempt::Conflict => host.sleep_ms(host.random() % (CONFLICT_PAUSE_MS << count)).await,
        }
    }
    Err(StoreError::new(ErrorKind::Conflict, format!("other brokers keep changing {NAME}")).into())
}

async fn attempt(
    tiering: &Tiering,
    is_unused: bool,
    lease_ms: u64,
) -> Result<Attempt, TieringError> {
    let Tiering { host, store, config, standing, .. } = tiering;
    let (place, began) = ((config.key_prefix.as_str(), host.cluster_id()), host.now());
    let tokens = load_tokens(tiering).await?;
    let (found, condition) = Holder::read(&**store, place.0, place.1).await?;
    let old = found.clone().unwrap_or_default();
    // Without the controllers, a broker keeps its uploads going and judges no other one.
    let can_judge = rivals::is_contested(&**host, &old) && host.barrier().await.is_ok();
    let (image, is_restored) = (host.image(), tokens.first().is_some_and(|it| is_claim(it)));
    let recovery = image.recovery();
    // A lifecycle rule may remove the object, which a cluster rarely writes.
    let has_held = standing.held.get() == Some(recovery);
    // A broker that runs through a recovery is no copy.
    let has_quorum = [Some(recovery), standing.held.get()].contains(&Some(old.recovery))
        || (found.is_none() && (has_held || has_noted_recovery(tiering, recovery).await?));
    let has_token = !host.is_single_node()
        || if old.token.is_empty() { !is_restored } else { tokens.contains(&old.token) };
    let is_refused = rivals::is_refused(tiering, &image, can_judge, found.as_ref()).await?;
    if !(has_quorum && has_token && !is_refused || found.is_none() && is_unused) {
        return Err(TieringError::NotAdmitted(format!(
            "{} is held by another copy of this cluster, or by this one before it was restored or recovered (in a drill, leave it so; \
             if the original is gone for good, run {})",
            config.location(),
            command(tiering).await?
        )));
    }
    let mut new = old.clone();
    // A recovery may have lost registrations.
    if found.is_none() || recovery != old.recovery {
        (new.recovery, new.generation) = (recovery, host.random());
        (new.runs, new.rejected) = Default::default();
    }
    let wait_end = rivals::enter(tiering, &image, &mut new, lease_ms);
    let is_admitted = began >= wait_end;
    if is_admitted {
        if can_judge {
            rivals::reject_later(tiering, &image, &mut new);
        }
        rivals::forget_earlier(tiering, &image, &mut new);
        let is_due = host.now() >= standing.next_rotation.get()
            && image.topics.iter().any(|it| is_tiered(&image.configs, &it.name));
        if host.is_single_node() && (is_due || !has_token) {
            new.token = next_token(tiering, &tokens, &old.token).await.unwrap_or(new.token);
        }
    }
    if new != old {
        // Only deletions can free a full bucket, so the stored token stays valid if its successor cannot be written.
        let is_optional = has_token && recovery == old.recovery;
        if is_admitted {
            new.time_ms = host.wall_ms();
        }
        match new.write(&**store, place, condition).await {
            Ok(_) if !is_admitted => return Ok(Attempt::Wait(host.now())),
            Ok(_) => {}
            Err(error) if error.kind == ErrorKind::Conflict => return Ok(Attempt::Conflict),
            Err(_) if is_optional && is_admitted => {}
            Err(error) if is_optional && rivals::gives_up_entry(tiering, &error, lease_ms) => {}
            Err(error) => return Err(error.into()),
        }
        if new.token != old.token {
            standing.next_rotation.set(host.now().plus_ms(host.settings().checkpoint_interval_ms));
        }
    } else if !is_admitted {
        tracing::info!(
            "uploads and deletions wait for {} s, in case this broker is a copy of one that runs",
            lease_ms / 1_000
        );
        return Ok(Attempt::Wait(wait_end));
    }
    standing.held.set(Some(recovery));
    Ok(Attempt::Held)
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
    let (image, cluster_id) = (host.image(), host.cluster_id().to_owned());
    let token = tokens.pop().or_else(|| rivals::run_of(&image, host.node_id())).unwrap_or_default();
    let claim = Claim { recovery: image.recovery(), token, cluster_id };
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
        let mut tokens = read_lines(&**host, TOKEN_FILE).await?;
        if tokens.is_empty() {
            tokens.push(random_token(&**host));
            save_tokens(tiering, &tokens).await;
        }
        standing.tokens.replace(tokens);
    }
    Ok(standing.tokens.borrow().clone())
}

async fn save_tokens(tiering: &Tiering, tokens: &[String]) -> bool {
    write_lines(&*tiering.host, TOKEN_FILE, tokens).await
}

/// The words that follow the version in a file of this broker, which may be missing.
pub(crate) async fn read_lines(host: &dyn Host, name: &str) -> Result<Vec<String>, TieringError> {
    let bytes = match host.read_file(name.to_owned(), FILE_BYTES_MAX).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => {
            read.map_err(|error| TieringError::Unavailable(format!("cannot read {name}: {error}")))?
        }
    };
    let is_word = |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric());
    Ok(String::from_utf8_lossy(&bytes).lines().skip(1).filter(is_word).map(str::to_owned).collect())
}

/// A failure is no error, because only uploads can free a full disk.
pub(crate) async fn write_lines(host: &dyn Host, name: &str, lines: &[String]) -> bool {
    host.write_file(name.to_owned(), to_text(lines).into()).await.is_ok()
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
