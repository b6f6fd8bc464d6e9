//! StreamsGroupDescribe, API key 89. Versions 0 to 1, flexible.
//!
//! - 1: the name of the assignor, and a description of the topology that a plug-in has stored (KIP-1331).

use millrace_formats::codec::Str;
use millrace_formats::message;

use super::streams_group_heartbeat::{
    StreamsEndpoint, StreamsKeyValue, StreamsTaskIds, StreamsTaskOffset, StreamsTopicInfo,
};

message! {
    /// Describes streams groups (KIP-1071).
    pub struct StreamsGroupDescribeRequest(0..=1, flexible 0..) {
        group_ids: Vec<Str>,
        include_authorized_operations: bool,
        include_topology_description: bool [1..],
    }

    /// The groups.
    pub struct StreamsGroupDescribeResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        groups: Vec<StreamsGroupDescribeResponseGroup>,
    }

    /// An element of [`StreamsGroupDescribeResponse::groups`].
    pub struct StreamsGroupDescribeResponseGroup {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        group_id: Str,
        group_state: Str,
        group_epoch: i32,
        assignment_epoch: i32,
        topology: Option<StreamsGroupDescribeResponseTopology> [.., null ..],
        members: Vec<StreamsGroupDescribeResponseMember>,
        authorized_operations: i32 = i32::MIN,
        topology_description: Option<StreamsTopologyDescription> [1.., null 1..],
        /// 0: not requested, 1: not stored, 2: an error, 3: available.
        topology_description_status: i8 [1..],
        assignor_name: Option<Str> [1.., null 1..],
    }

    /// The value of [`StreamsGroupDescribeResponseGroup::topology`].
    pub struct StreamsGroupDescribeResponseTopology {
        epoch: i32,
        subtopologies: Option<Vec<StreamsGroupDescribeResponseSubtopology>> [.., null ..],
    }

    /// An element of [`StreamsGroupDescribeResponseTopology::subtopologies`].
    pub struct StreamsGroupDescribeResponseSubtopology {
        subtopology_id: Str,
        source_topics: Vec<Str>,
        repartition_sink_topics: Vec<Str>,
        state_changelog_topics: Vec<StreamsTopicInfo>,
        repartition_source_topics: Vec<StreamsTopicInfo>,
    }

    /// An element of [`StreamsGroupDescribeResponseGroup::members`].
    pub struct StreamsGroupDescribeResponseMember {
        member_id: Str,
        member_epoch: i32,
        instance_id: Option<Str> [.., null ..],
        rack_id: Option<Str> [.., null ..],
        client_id: Str,
        client_host: Str,
        topology_epoch: i32,
        process_id: Str,
        user_endpoint: Option<StreamsEndpoint> [.., null ..],
        client_tags: Vec<StreamsKeyValue>,
        task_offsets: Vec<StreamsTaskOffset>,
        task_end_offsets: Vec<StreamsTaskOffset>,
        assignment: StreamsGroupDescribeResponseAssignment,
        target_assignment: StreamsGroupDescribeResponseAssignment,
        is_classic: bool,
    }

    /// The tasks of a member.
    pub struct StreamsGroupDescribeResponseAssignment {
        active_tasks: Vec<StreamsTaskIds>,
        standby_tasks: Vec<StreamsTaskIds>,
        warmup_tasks: Vec<StreamsTaskIds>,
    }

    /// The processors of a topology.
    pub struct StreamsTopologyDescription {
        subtopologies: Vec<StreamsTopologyDescriptionSubtopology>,
        global_stores: Vec<StreamsTopologyDescriptionGlobalStore>,
    }

    /// An element of [`StreamsTopologyDescription::subtopologies`].
    pub struct StreamsTopologyDescriptionSubtopology {
        subtopology_id: Str,
        nodes: Vec<StreamsTopologyDescriptionNode>,
    }

    /// An element of [`StreamsTopologyDescription::global_stores`].
    pub struct StreamsTopologyDescriptionGlobalStore {
        source: StreamsTopologyDescriptionNode,
        processor: StreamsTopologyDescriptionNode,
    }

    /// A source, a processor or a sink.
    pub struct StreamsTopologyDescriptionNode {
        name: Str,
        node_type: i8,
        source_topics: Vec<Str>,
        sink_topic: Option<Str> [.., null ..],
        stores: Vec<Str>,
        successors: Vec<Str>,
    }
}
