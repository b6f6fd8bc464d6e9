//! Sends one record as an idempotent producer, and waits for all in-sync replicas.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::clock::unix_ms;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::partition::{NamedPartition, partition_for_key};
use millrace_client::producer::partition_result;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::produce::{
    ProduceRequest, ProduceRequestPartition, ProduceRequestTopic,
};
use serde::{Deserialize, Serialize};

use crate::call::{Call, Reply};
use crate::change::{Change, Command, quote};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::records::{Sender, find_topic};

const REPLICATION_TIMEOUT_MS: i32 = 3000;

#[derive(Deserialize, Hash)]
#[serde(deny_unknown_fields)]
struct Body {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    /// Required, so that a forgotten field does not send a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
    request_id: Option<String>,
}

#[derive(Serialize)]
struct Sent {
    partition: Option<i32>,
    offset: Option<i64>,
    /// How the command differs from the request.
    notices: Vec<&'static str>,
}

pub(super) fn send(call: &Call<'_>) -> Result<Reply, ApiError> {
    let body: Body = call.body()?;
    let mut cluster = call.cluster();
    let (_, count) = find_topic(&mut cluster, &body.topic, body.partition.as_slice())?;
    let of_key = body.key.as_ref().map(|key| partition_for_key(key.as_bytes(), count));
    let mut sent = Sent { partition: body.partition.or(of_key), offset: None, notices: Vec::new() };
    if sent.partition != of_key && count > 1 {
        sent.notices.push("Unlike the console, the command cannot choose the partition.");
    }
    let mut change = Change::new(command(call, &body, &mut sent.notices));
    if body.key.is_some() && body.value.is_none() {
        let loss =
            "If the topic is compacted, a tombstone deletes all earlier records with its key.";
        change = change.loses(loss, &body.topic);
    }
    if change.is_approved(call)? {
        let partition = sent.partition.unwrap_or_else(|| any_partition(&cluster, &body.topic));
        let (producer_id, producer_epoch) =
            cluster.retry(|cluster| cluster.with_any_broker(BlockingClient::init_producer_id))?;
        let mut sender = Sender { producer_id, producer_epoch, partition };
        if body.request_id.is_some() {
            sender = call.console.sends.sender((&call.user.principal, &body), sender);
        }
        sent.offset = produce(&mut cluster, &body, sender)?;
        sent.partition = Some(sender.partition);
    } else if !call.may(Operation::Write, Resource::Topic, &body.topic)? {
        return Err(ApiError::forbidden("You may not write to this topic."));
    }
    change.reply_with(&sent)
}

/// Prefers one that has a leader.
fn any_partition(cluster: &Cluster, topic: &str) -> i32 {
    let metadata = cluster.last_metadata();
    let mut led = metadata.partitions(topic);
    led.retain(|partition| metadata.leader(partition).is_ok());
    led.get(unix_ms() as usize % led.len().max(1)).map_or(0, |partition| partition.index)
}

/// Returns the offset, unless the leader has recognized a duplicate without knowing it any more.
fn produce(cluster: &mut Cluster, body: &Body, sender: Sender) -> Result<Option<i64>, ApiError> {
    fn bytes(text: &Option<String>) -> Option<&[u8]> {
        text.as_deref().map(str::as_bytes)
    }
    let Sender { producer_id, producer_epoch, partition: index } = sender;
    let options =
        BatchOptions { producer_id, producer_epoch, base_sequence: 0, ..Default::default() };
    let mut batch = BatchBuilder::new(options);
    let headers: Vec<_> = body.headers.iter().map(|it| (it.0.as_bytes(), bytes(&it.1))).collect();
    batch
        .push(unix_ms(), bytes(&body.key), bytes(&body.value), &headers)
        .map_err(|_| ApiError::invalid("The record is too large."))?;
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: REPLICATION_TIMEOUT_MS,
        topic_data: vec![ProduceRequestTopic {
            name: (&body.topic).into(),
            partition_data: vec![ProduceRequestPartition {
                index,
                records: Some(batch.finish().into()),
            }],
            ..Default::default()
        }],
    };
    let partition = NamedPartition::new(&body.topic, index);
    let response = cluster.retry(|cluster| {
        cluster.refresh_metadata(TopicSelection::Named(std::slice::from_ref(&body.topic)))?;
        let address = cluster.last_metadata().leader(&partition)?.0.address.clone();
        let response = cluster.with_broker(&address, |client| client.request(&request))?;
        partition_result(&response, &body.topic, index).map(|()| response)
    })?;
    let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
    Ok(result.map(|it| it.base_offset).filter(|offset| *offset >= 0))
}

/// Pipes a line to `console-producer`, with separators that do not occur in the record.
fn command(call: &Call<'_>, body: &Body, notices: &mut Vec<&'static str>) -> Command {
    let mut parts = vec![body.value.as_deref()];
    parts.extend(body.headers.iter().flat_map(|it| [Some(it.0.as_str()), it.1.as_deref()]));
    let has_null = parts.contains(&None);
    let text: String = parts.into_iter().flatten().chain(body.key.as_deref()).collect();
    let mut command = Command::new(call, "console-producer").option("--topic", &body.topic).0;
    let mut choose = |property: &str, usual: &str| {
        let mark = if text.contains(usual) {
            format!("<{property}-{}>", unix_ms())
        } else {
            usual.to_owned()
        };
        command += &format!(" --reader-property {}", quote(&format!("{property}={mark}")));
        mark
    };
    let null = if has_null { choose("null.marker", "NULL") } else { String::new() };
    let (mut line, mut switches) = (String::new(), String::new());
    if !body.headers.is_empty() {
        let (colon, comma) =
            (choose("headers.key.separator", "~"), choose("headers.separator", "&"));
        let headers = body.headers.iter();
        let pairs =
            headers.map(|(name, it)| format!("{name}{colon}{}", it.as_ref().unwrap_or(&null)));
        line += &pairs.collect::<Vec<_>>().join(&comma);
        line += &choose("headers.delimiter", ";");
        switches += " --reader-property parse.headers=true";
    }
    if let Some(key) = &body.key {
        line += key;
        line += &choose("key.separator", "|");
        switches += " --reader-property parse.key=true";
    }
    line += body.value.as_ref().unwrap_or(&null);
    let flat = line.replace(['\n', '\r', '\0'], " ");
    if flat != line {
        notices.push("Unlike the console, the command sends spaces for line breaks and NUL.");
    }
    Command(format!("printf '%s\\n' {} | {command}{switches}", quote(&flat)))
}
