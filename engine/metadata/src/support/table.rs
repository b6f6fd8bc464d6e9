//! The table of everything that Apache Kafka writes or lets operators configure, and what this broker does with it.
//!
//! `docs/reference/kafka-data.md` is generated from it. `server/tests/server/compatibility/kafka_data.rs` checks that it is complete.

use Handling::{Honoured, HonouredOrRefused, NoEffect, Refused, Reported};

/// What a row of the table describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A type of record in the metadata log.
    Record,
    /// A type of resource that has a dynamic configuration.
    ConfigResource,
    /// A feature.
    Feature,
    /// A file or directory in a log directory.
    File,
    /// A setting of a topic.
    TopicSetting,
    /// A setting of a broker.
    BrokerSetting,
}

/// What this broker does with something. Each text is a sentence for the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handling {
    /// It has the same effect as on Kafka.
    Honoured(&'static str),
    /// It has the same effect as on Kafka, except in the cases that are refused.
    HonouredOrRefused(&'static str),
    /// It is refused.
    Refused(&'static str),
    /// It could not change anything that this broker does.
    NoEffect(&'static str),
    /// The broker warns that it has no effect. Neither records, access to them nor their retention may depend on it.
    Reported(&'static str),
}

/// Names with the same handling. A `*` matches any text.
pub type Row = (&'static [&'static str], Handling);

/// The name of the row for whatever no other row of its kind names.
pub const ANY_OTHER: &str = "any other";

/// All rows by kind. The first row that matches a name applies.
pub const TABLE: &[(Kind, &[Row])] = &[
    (Kind::Record, RECORDS),
    (Kind::ConfigResource, CONFIG_RESOURCES),
    (Kind::Feature, FEATURES),
    (Kind::File, FILES),
    (Kind::TopicSetting, TOPIC_SETTINGS),
    (Kind::BrokerSetting, BROKER_SETTINGS),
];

#[rustfmt::skip]
const RECORDS: &[Row] = &[
    (&["RegisterBroker", "UnregisterBroker", "FenceBroker", "UnfenceBroker", "BrokerRegistrationChange",
       "RegisterController", "UnregisterController", "Topic", "RemoveTopic", "Partition", "PartitionChange", "ClearElr",
       "ProducerIds", "BeginTransaction", "EndTransaction", "AbortTransaction"],
        Honoured("")),
    (&["Config", "FeatureLevel"], HonouredOrRefused("See the settings and features below.")),
    (&["AccessControlEntry", "RemoveAccessControlEntry"],
        HonouredOrRefused("Without `authorizer.class.name`, the broker does not start while any ACL exists. A running one closes the \
                           connections of all clients and followers and has itself fenced, until the last ACL is removed.")),
    (&["UserScramCredential", "RemoveUserScramCredential"], Honoured("")),
    (&["DelegationToken", "RemoveDelegationToken"], Honoured("The tokens work with the same `delegation.token.secret.key`.")),
    (&["ClientQuota"], Honoured("See [quotas](../operate/quotas.md).")),
    (&["ZkMigrationState"], HonouredOrRefused("No node starts until the migration from ZooKeeper is complete.")),
    (&["NoOp"], NoEffect("Kafka's brokers ignore it too.")),
    (&[ANY_OTHER], Refused("The broker stops at a record of an unknown type or version, and does not start.")),
];

#[rustfmt::skip]
const CONFIG_RESOURCES: &[Row] = &[
    (&["topic", "broker"], HonouredOrRefused("See the settings below.")),
    (&["group"], HonouredOrRefused("With another `streams.assignor.name` than `sticky`, the heartbeats of that group fail.")),
    (&["client-metrics"], NoEffect("Subscriptions are stored and described. Clients send metrics only to brokers that offer the APIs of KIP-714.")),
];

#[rustfmt::skip]
const FEATURES: &[Row] = &[
    (&["metadata.version"],
        HonouredOrRefused("At a level that is too old or too new, the broker stops, and does not start.")),
    (&["kraft.version"], Honoured("")),
    (&["transaction.version", "group.version", "share.version", "streams.version", "eligible.leader.replicas.version"],
        HonouredOrRefused("At a level that Kafka 4.4 lacks, the broker stops, and does not start.")),
    (&[ANY_OTHER],
        Refused("Above level 0, the broker stops, and does not start. Controllers do not raise a level that a registered broker lacks.")),
];

#[rustfmt::skip]
const FILES: &[Row] = &[
    (&["meta.properties"], HonouredOrRefused("The broker does not start with the directory of another node or cluster.")),
    (&["__cluster_metadata-0"],
        HonouredOrRefused("A single node continues the log, and does not start if it names other voters. A broker of a cluster reads \
                           its snapshots. Neither starts if it is not in the first of `log.dirs`.")),
    (&[".lock", ".kafka_cleanshutdown", "recovery-point-offset-checkpoint", "log-start-offset-checkpoint",
       "replication-offset-checkpoint", "cleaner-offset-checkpoint"],
        Honoured("")),
    (&["*.log", "*.index", "*.timeindex", "*.txnindex", "*.snapshot", "leader-epoch-checkpoint", "partition.metadata"],
        Honoured("These are the files of a partition.")),
    (&["*.deleted", "*.cleaned", "*.swap", "*-delete", "*-future"],
        Honoured("The interrupted deletion, compaction or move is completed or begins again.")),
    (&["*-stray"], Honoured("The directory is kept, and not served.")),
    (&["bootstrap.checkpoint"],
        Honoured("It only seeds an empty metadata log. A single node begins one with the features and the SCRAM users of \
                  `kafka-storage format`.")),
    (&["remote-log-index-cache"], NoEffect("The broker caches the indexes of remote segments in memory.")),
    (&[ANY_OTHER], NoEffect("It is left as it is.")),
];

#[rustfmt::skip]
const TOPIC_SETTINGS: &[Row] = &[
    (&["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms",
       "message.timestamp.type", "min.insync.replicas"],
        HonouredOrRefused("With a value that is invalid in Kafka 4.3, the topic is refused.")),
    (&["remote.storage.enable"],
        HonouredOrRefused("A broker without a store refuses a tiered topic, and does not start on one of its replicas.")),
    (&["compression.type", "compression.gzip.level", "compression.lz4.level", "compression.zstd.level", "file.delete.delay.ms",
       "index.interval.bytes", "max.message.bytes", "message.timestamp.after.max.ms", "message.timestamp.before.max.ms",
       "min.cleanable.dirty.ratio", "segment.bytes", "internal.segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms",
       "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"],
        Honoured("A value that is invalid in Kafka 4.3 is logged, and the default of the broker applies.")),
    (&["max.decompressed.message.bytes"], Honoured("It applies to what producers send, but not to compaction and lookups by time.")),
    (&["errors.deadletterqueue.group.enable"], Honoured("")),
    (&["flush.messages", "flush.ms"],
        NoEffect("Records are flushed before they are acknowledged, unless the operator chooses `millrace.durability=written`.")),
    (&["preallocate"], NoEffect("Segment files are always allocated in large steps.")),
    (&["unclean.leader.election.enable"], NoEffect("Only controllers use it.")),
    (&["local.retention.bytes", "local.retention.ms", "remote.log.copy.disable", "remote.log.delete.on.disable",
       "remote.copy.lag.bytes", "remote.copy.lag.ms"],
        Honoured("They apply only to tiered topics.")),
    (&[ANY_OTHER], NoEffect("It is logged. Kafka 4.4 ignores it too.")),
];

/// The definitions of the server list the settings that are honoured or have no effect. These rows are the rest.
#[rustfmt::skip]
const BROKER_SETTINGS: &[Row] = &[
    (&["listeners", "listener.security.protocol.map"],
        HonouredOrRefused("If a dynamic value differs from `server.properties`, the broker stops, and does not start.")),
    (&["authorizer.class.name"], HonouredOrRefused("The broker does not start with another class than Kafka's `StandardAuthorizer`.")),
    (&["config.providers"],
        HonouredOrRefused("Kafka's own providers resolve references in `server.properties`. If a dynamic value of a supported setting \
                           refers to a provider, the broker stops, and does not start.")),
    (&["metadata.log.dir"],
        HonouredOrRefused("A controller of a quorum uses it. A single node does not start if only this directory has a metadata log.")),
    (&["sasl.enabled.mechanisms", "sasl.jaas.config", "sasl.server.max.receive.size", "sasl.mechanism.*"],
        HonouredOrRefused("The broker does not start if it would need a login module that is neither Kafka's nor Java's for Kerberos. With a SASL \
                           listener, it stops at a dynamic SASL setting that differs from `server.properties`, and does not start.")),
    (&["sasl.oauthbearer.assertion.*"], Refused("The broker does not start if it would need an assertion to get a token.")),
    (&["sasl.oauthbearer.*", "sasl.login.*.timeout.ms", "sasl.login.refresh.window.factor", "sasl.server.callback.handler.class",
       "sasl.login.callback.handler.class"],
        HonouredOrRefused("The broker does not start with a class that is neither Kafka's nor [Strimzi's](../operate/oauth.md#strimzis-classes), \
                           or if it would accept unsigned tokens.")),
    (&["sasl.client.callback.handler.class", "sasl.login.class"],
        Refused("Where SASL is used, the broker does not start with a class that is not Kafka's.")),
    (&["sasl.kerberos.principal.to.local.rules", "sasl.kerberos.service.name"], Honoured("")),
    (&["sasl.*"], NoEffect("The broker gets a new token or ticket when a connection needs one.")),
    (&["ssl.engine.factory.class", "ssl.provider", "ssl.secure.random.implementation", "security.providers"],
        Refused("The broker does not start if a listener would use a class or provider that is not Kafka's default.")),
    (&["principal.builder.class"],
        HonouredOrRefused("The broker does not start with another class than Kafka's default and Strimzi's `OAuthKafkaPrincipalBuilder`.")),
    (&["ssl.*"],
        HonouredOrRefused("Where TLS is used, the broker does not start with a store that is not PEM, \
                           PKCS12 or JKS, or without a version and a cipher suite that it has. The same holds for dynamic values.")),
    (&["remote.log.*.manager.class.name", "rsm.config.*", "rlmm.config.*"],
        HonouredOrRefused("With another plugin than Aiven's and Kafka's topic for the metadata, or with a value that it cannot honour, \
                           the broker has no store, and so refuses tiered topics.")),
    (&["group.*.assignors"],
        HonouredOrRefused("A plug-in for consumer groups stops the start. Other groups get the default, with a warning.")),
    (&["group.share.persister.class.name", "group.share.dlq.manager.class.name"],
        Refused("With another class than Kafka's default, the broker warns, and refuses share groups.")),
    (&["group.streams.topology.description.plugin.class"], Reported("The broker stores no descriptions of topologies.")),
    (&["create.topic.policy.class.name", "alter.config.policy.class.name"],
        Refused("A single node or a controller does not start: use [settings](../operate/topic-policies.md) instead. \
                 Kafka's controllers apply the policies for millrace's brokers too.")),
    (&["client.quota.callback.class"], Refused("The broker does not start.")),
    (&["metric.reporters", "kafka.metrics.reporters"], Reported("Metrics are available at the admin port.")),
    (&["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"],
        Reported("The broker reads compressed records of these topics, and writes them uncompressed.")),
    (&["listener.name.*"], Reported("Only settings of TLS and SASL and the limits of connections apply to a single listener.")),
    (&[ANY_OTHER], NoEffect("An unknown setting, and a dynamic value that is invalid or read-only, are logged. Kafka 4.4 ignores them too. \
                             The same holds for a dynamic value that contradicts another setting.")),
];

/// The handling of the row that names something; `None` if only [`ANY_OTHER`] covers it.
#[must_use]
pub fn handling(kind: Kind, name: &str) -> Option<Handling> {
    let matches = |pattern: &&str| match pattern.split_once('*') {
        Some((start, end)) => name.starts_with(start) && name.ends_with(end),
        None => *pattern == name,
    };
    let (_, rows) = TABLE.iter().find(|(of, _)| *of == kind)?;
    rows.iter().find(|(names, _)| names.iter().any(matches)).map(|(_, handling)| *handling)
}
