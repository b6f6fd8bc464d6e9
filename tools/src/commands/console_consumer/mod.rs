//! `kafka-console-consumer`.

mod formatter;

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use millrace_client::clock::now;
use millrace_client::consumer::{Consumer, ConsumerError, ConsumerSettings, Subscription};
use millrace_client::partition::NamedPartition;
use millrace_client::properties::ClientProperties;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use self::formatter::{Formatter, UndecodableRecord};
use super::connection::{ConnectionArgs, REQUEST_TIMEOUT, ignore_unless};
use super::error::{CommandError, invalid, print_error};
use super::pattern;
use super::signals::is_interrupted;
use crate::output::Output;

const RANGE_ASSIGNOR: &str = "org.apache.kafka.clients.consumer.RangeAssignor";

#[derive(Args)]
#[command(mut_arg("command_config", |flag| flag.visible_alias("consumer.config")))]
#[command(group = ArgGroup::new("topics").required(true).args(["topic", "include"]))]
pub(super) struct ConsumerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topic.
    #[arg(long)]
    topic: Option<String>,
    /// Read the topics that match a regular expression.
    #[arg(long, alias = "whitelist", value_name = "REGEX")]
    include: Option<String>,
    /// Read only this partition.
    #[arg(long, conflicts_with = "include", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Where to start in the partition: an offset, earliest or latest.
    #[arg(long, requires = "partition", conflicts_with_all = ["from_beginning", "include"])]
    offset: Option<String>,
    /// Start at the first record, unless the group has committed an offset.
    #[arg(long)]
    from_beginning: bool,
    /// Share the partitions with the other members of this group, and commit offsets.
    #[arg(long)]
    group: Option<String>,
    /// Exit after this many records.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    max_messages: Option<i64>,
    /// Exit if no record arrives for this time.
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    timeout_ms: Option<i64>,
    /// read_committed omits the records of open and aborted transactions. The default is read_uncommitted.
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// A setting of the consumer. Can be repeated.
    #[arg(long, visible_alias = "consumer-property", value_name = "NAME=VALUE")]
    command_property: Vec<String>,
    /// What to print: print.timestamp, print.partition, print.offset, print.headers, print.key, print.value, key.separator,
    /// line.separator, headers.separator, null.literal, or the deserializer of key, value or headers. Can be repeated.
    #[arg(long, visible_alias = "property", value_name = "NAME=VALUE")]
    formatter_property: Vec<String>,
    /// A properties file with the settings of --formatter-property.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Only Kafka's DefaultMessageFormatter is supported.
    #[arg(long, value_name = "CLASS")]
    formatter: Option<String>,
    /// Kafka's deserializer for String, Short, Integer, Long or Double.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// Like --key-deserializer.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Continue after a record that the deserializer cannot read.
    #[arg(long)]
    skip_message_on_error: bool,
}

/// Why the consumer has ended before its limit or a signal.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error("org.apache.kafka.common.errors.TimeoutException: no record within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    #[error(transparent)]
    Undecodable(#[from] UndecodableRecord),
    #[error(transparent)]
    Output(#[from] io::Error),
}

impl ConsumerArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let mut format =
            ClientProperties::load(self.formatter_config.as_deref(), &self.formatter_property)?;
        format.override_with("key.deserializer", self.key_deserializer.as_ref());
        format.override_with("value.deserializer", self.value_deserializer.as_ref());
        let formatter = Formatter::new(self.formatter.as_deref(), format)?;
        let mut consumer = self.consumer()?;
        let mut count = 0;
        out.expect_events();
        let result = self.print_records(&mut consumer, &formatter, &mut count, out);
        match &result {
            Err(Interruption::Output(_)) => {
                print_error("Unable to write to standard out, closing consumer.")
            }
            // A signal also ends the wait for a response.
            Err(error) if !is_interrupted() => {
                print_error(&format!(
                    "ERROR Error processing message, terminating consumer process: {error}"
                ));
                if !matches!(error, Interruption::Timeout(_)) {
                    out.record_error(&error.to_string());
                }
            }
            _ => {}
        }
        consumer.close();
        print_error(&format!("Processed a total of {count} messages"));
        match result {
            Err(Interruption::Undecodable(_)) => Ok(ExitCode::FAILURE),
            Err(Interruption::Output(error)) => Err(error.into()),
            // Like Kafka's tool, also after a timeout or an error of a broker.
            _ => Ok(ExitCode::SUCCESS),
        }
    }

    fn consumer(&self) -> Result<Consumer, CommandError> {
        let mut properties = self.connection.properties(&self.command_property)?;
        // Kafka's tool replaces these, too.
        properties.take("key.deserializer");
        properties.take("value.deserializer");
        properties.override_with("isolation.level", self.isolation_level.as_ref());
        let group = match (self.group.clone(), properties.take("group.id")) {
            (Some(flag), Some(setting)) if flag != setting => {
                return invalid(format!("--group {flag} and group.id={setting} do not match"));
            }
            (flag, setting) => flag.or(setting),
        };
        if group.is_some() && self.partition.is_some() {
            return invalid("Options group and partition cannot be specified together.");
        }
        properties.override_with("group.id", group);
        let mut reset = properties.take("auto.offset.reset");
        if self.from_beginning
            && reset.get_or_insert_with(|| "earliest".into()).trim() != "earliest"
        {
            return invalid("--from-beginning contradicts auto.offset.reset: remove one of them");
        }
        let topic = self.topic.clone().unwrap_or_default();
        let subscription = match (&self.include, self.partition) {
            (Some(include), _) => {
                let pattern = pattern::whole_name(include)?;
                Subscription::Matching(Box::new(move |name| pattern.is_match(name)))
            }
            (None, Some(index)) => {
                let default = if self.from_beginning { "earliest" } else { "latest" };
                let start = self.offset.as_deref().unwrap_or(default).to_lowercase();
                let offset = start.parse().ok().filter(|offset| *offset >= 0);
                if matches!(start.as_str(), "earliest" | "latest") {
                    reset = Some(start);
                } else if offset.is_none() {
                    return invalid(format!(
                        "--offset {start} is invalid: expected an offset, earliest or latest"
                    ));
                }
                Subscription::Partition(NamedPartition::new(&topic, index), offset)
            }
            (None, None) => Subscription::Topic(topic),
        };
        properties.override_with("auto.offset.reset", reset);
        for key in ["client.rack", "group.instance.id", "interceptor.classes"] {
            ignore_unless(&mut properties, key, "");
        }
        ignore_unless(&mut properties, "partition.assignment.strategy", RANGE_ASSIGNOR);
        let settings = ConsumerSettings::new(&mut properties)?;
        let cluster = self.connection.cluster("console-consumer", REQUEST_TIMEOUT, properties)?;
        Ok(Consumer::new(cluster, settings, subscription))
    }

    fn print_records(
        &self,
        consumer: &mut Consumer,
        formatter: &Formatter,
        count: &mut u64,
        out: &mut Output<'_>,
    ) -> Result<(), Interruption> {
        // Negative values mean no limit.
        let count_max =
            self.max_messages.and_then(|count| u64::try_from(count).ok()).unwrap_or(u64::MAX);
        let timeout =
            self.timeout_ms.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
        let mut last_record_at = now();
        let mut line = Vec::new();
        while *count < count_max && !is_interrupted() {
            let count_before = *count;
            for mut fetched in consumer.poll(timeout.map(|timeout| last_record_at + timeout))? {
                let (topic, mut printed) = (fetched.partition().topic.clone(), Ok(()));
                let read = fetched.read(|record| {
                    *count += 1;
                    line.clear();
                    let written = match out.is_json() {
                        true => formatter.to_json(&topic, record).map(|value| out.event(value)),
                        false => formatter.format(record, &mut line).map(|()| out.write_all(&line)),
                    };
                    match written {
                        Ok(written) => printed = written.map_err(Interruption::Output),
                        Err(error) if self.skip_message_on_error => {
                            print_error(&format!(
                                "ERROR Error processing message, skipping this message: {error}"
                            ));
                        }
                        Err(error) => printed = Err(error.into()),
                    }
                    let is_done = printed.is_err() || *count == count_max || is_interrupted();
                    if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                });
                // An offset is committed only after its record has been written.
                if !matches!(printed, Err(Interruption::Output(_))) {
                    out.flush()?;
                    consumer.advance(fetched);
                }
                printed?;
                read?;
                if *count == count_max || is_interrupted() {
                    return Ok(());
                }
            }
            if *count > count_before {
                last_record_at = now();
            } else if is_output_closed() {
                return Err(Interruption::Output(io::ErrorKind::BrokenPipe.into()));
            } else if let Some(timeout) =
                timeout.filter(|timeout| now() >= last_record_at + *timeout)
            {
                return Err(Interruption::Timeout(timeout));
            }
        }
        Ok(())
    }
}

/// Whether the reader of standard output has left. Without this, `| head` would wait for the next record.
fn is_output_closed() -> bool {
    let stdout = io::stdout();
    let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut watched, Some(&Timespec::default())).is_ok()
        && watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
