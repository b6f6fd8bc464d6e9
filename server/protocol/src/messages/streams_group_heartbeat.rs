//! StreamsGroupHeartbeat, API key 88. Versions 0 to 1, flexible.
//!
//! - 1: the acceptable recovery lag has 64 bits, and the coordinator can ask for a description of the topology (KIP-1331).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Joins, keeps alive and leaves a streams group (KIP-1071). A field that is null has not changed since the last request.
    pub struct StreamsGroupHeartbeatRequest(0..=1, flexible 0..) {
        group_id: Str,
        member_id: Str,
        /// 0 joins the group, -1 leaves it, -2 leaves it temporarily as a static member.
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<Str> [.., null ..],
        rack_id: Option<Str> [.., null ..],
        rebalance_timeout_ms: i32 = -1,
        topology: Option<StreamsTopology> [.., null ..],
        active_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        standby_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        warmup_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        process_id: Option<Str> [.., null ..],
        user_endpoint: Option<StreamsEndpoint> [.., null ..],
        client_tags: Option<Vec<StreamsKeyValue>> [.., null ..],
        task_offsets: Option<Vec<StreamsTaskOffset>> [.., null ..],
        task_end_offsets: Option<Vec<StreamsTaskOffset>> [.., null ..],
        shutdown_application: bool,
    }

    /// The topology of an application.
    pub struct StreamsTopology(0..=1, flexible 0..) {
        epoch: i32,
        subtopologies: Vec<StreamsSubtopology>,
    }

    /// An element of [`StreamsTopology::subtopologies`].
    pub struct StreamsSubtopology {
        subtopology_id: Str,
        source_topics: Vec<Str>,
        source_topic_regex: Vec<Str>,
        state_changelog_topics: Vec<StreamsTopicInfo>,
        repartition_sink_topics: Vec<Str>,
        repartition_source_topics: Vec<StreamsTopicInfo>,
        copartition_groups: Vec<StreamsCopartitionGroup>,
    }

    /// Topics that need the same number of partitions, as indexes in the lists of their [`StreamsSubtopology`].
    pub struct StreamsCopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }

    /// An internal topic of an application.
    pub struct StreamsTopicInfo {
        name: Str,
        /// 0 if it follows from the source topics.
        partitions: i32,
        /// 0 for the default.
        replication_factor: i16,
        topic_configs: Vec<StreamsKeyValue>,
    }

    /// A setting or a tag.
    pub struct StreamsKeyValue {
        key: Str,
        value: Str,
    }

    /// Where an application answers interactive queries.
    pub struct StreamsEndpoint {
        host: Str,
        port: u16,
    }

    /// The sum of offsets in the changelogs of a task.
    pub struct StreamsTaskOffset {
        subtopology_id: Str,
        partition: i32,
        offset: i64,
    }

    /// Tasks of one subtopology.
    pub struct StreamsTaskIds {
        subtopology_id: Str,
        partitions: Vec<i32>,
    }

    /// The epoch of the member, the conditions of its group, and its tasks if these have changed.
    pub struct StreamsGroupHeartbeatResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        member_id: Str,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        acceptable_recovery_lag_legacy: i32 [0..=0],
        task_offset_interval_ms: i32,
        acceptable_recovery_lag: i64 [1..] = -1,
        status: Option<Vec<StreamsGroupHeartbeatResponseStatus>> [.., null ..] = Some(Vec::new()),
        active_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        standby_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        warmup_tasks: Option<Vec<StreamsTaskIds>> [.., null ..],
        topology_description_required: bool [1..],
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<StreamsGroupHeartbeatResponseEndpoint>> [.., null ..],
    }

    /// An element of [`StreamsGroupHeartbeatResponse::status`].
    pub struct StreamsGroupHeartbeatResponseStatus {
        status_code: i8,
        status_detail: Str,
    }

    /// An element of [`StreamsGroupHeartbeatResponse::partitions_by_user_endpoint`].
    pub struct StreamsGroupHeartbeatResponseEndpoint {
        user_endpoint: StreamsEndpoint,
        active_partitions: Vec<StreamsGroupHeartbeatResponseTopic>,
        standby_partitions: Vec<StreamsGroupHeartbeatResponseTopic>,
    }

    /// Partitions of one topic.
    pub struct StreamsGroupHeartbeatResponseTopic {
        topic: Str,
        partitions: Vec<i32>,
    }
}
