//! `StreamsGroupHeartbeat`.

use millrace_formats::codec::Str;

use super::call::{Status, StatusCode, StreamsHeartbeatCall, StreamsHeartbeatReply};
use super::group::StreamsGroup;
use super::layout;
use super::record::{Streams, StreamsProfile, StreamsRecord};
use super::task::{Task, TaskOffsets};
use super::topology::{KeyValue, Topology};
use crate::coordinator::Token;
use crate::coordinator::budget::Growth;
use crate::group::context::Context;
use crate::group::epochs::{Admission, JOIN_EPOCH, Protocol};
use crate::group::rebalances::Cause;
use crate::group::{GroupError, GroupReply, MemberId};

impl StreamsGroup {
    /// Checks the heartbeat of a member that joins or stays.
    pub(in crate::group) fn admit(
        &mut self,
        call: &StreamsHeartbeatCall,
        ctx: &Context<'_>,
    ) -> Result<Admission<Streams>, GroupError> {
        let update = |old| updated_profile(old, call);
        let admission = self.admit_caller(call.caller(), call.owned.as_ref(), update, ctx)?;
        match &call.topology {
            Some(topology) => self.check_topology(topology, ctx)?,
            // The member sends it when it joins again.
            None if self.own.topology.is_none() => return Err(GroupError::FencedMemberEpoch),
            None => self.check_owned(call, ctx)?,
        }
        Ok(admission)
    }

    /// A group without members takes any topology, because no task of the old one is running.
    fn is_replaced_by(&self, topology: &Topology) -> bool {
        self.own.topology.as_ref().is_none_or(|own| self.size() == 0 && !own.is_same(topology))
    }

    fn check_topology(&self, topology: &Topology, ctx: &Context<'_>) -> Result<(), GroupError> {
        if self.is_replaced_by(topology) {
            let flaw = if self.can_store(&StreamsRecord::Extra(Some(topology.clone())), ctx) {
                topology.find_flaw().or_else(|| layout::find_flaw(topology))
            } else {
                Some("The topology exceeds max.message.bytes of __consumer_offsets.".to_owned())
            };
            flaw.map_or(Ok(()), |flaw| Err(GroupError::InvalidTopology(flaw)))?;
            let bytes = topology.memory_bytes().saturating_sub(self.extra_bytes);
            return ctx.check_room(&self.id, Growth::Lasting, bytes);
        }
        let own = self.own.topology.as_ref();
        if own.is_some_and(|own| own.epoch > topology.epoch || own.is_same(topology)) {
            return Ok(());
        }
        Err(GroupError::InvalidRequest(
            "Topology updates are not supported while the group has members: stop all instances of the application first."
                .to_owned(),
        ))
    }

    /// A member keeps tasks that no longer exist until it has revoked them: a topic can be created again with fewer partitions.
    fn check_owned(
        &mut self,
        call: &StreamsHeartbeatCall,
        ctx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let (layout, _) = self.own.layout(ctx);
        let member = self.members.get(call.member_id.as_str());
        let was_given =
            |task: &Task| member.is_some_and(|it| it.current.owned_since(task).is_some());
        let mut tasks = call.owned.iter().flatten().filter(|_| layout.problem.is_none());
        tasks.find(|task| !layout.contains(&task.1) && !was_given(task)).map_or(
            Ok(()),
            |(_, id)| {
                Err(GroupError::InvalidRequest(format!(
                    "Task {} of subtopology {} does not exist in the topology.",
                    id.partition, id.subtopology
                )))
            },
        )
    }

    /// Handles a heartbeat that [`StreamsGroup::admit`] has accepted.
    pub(in crate::group) fn heartbeat(
        &mut self,
        admission: Admission<Streams>,
        call: &StreamsHeartbeatCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let member_id = admission.member_id.clone();
        let (config, overrides) = (&ctx.config.streams, self.overrides(ctx));
        if let Some(topology) = call.topology.as_ref().filter(|it| self.is_replaced_by(it)) {
            self.write(StreamsRecord::Extra(Some(topology.clone())), ctx);
        }
        if self.size() == 0 {
            let delay_ms = overrides.number("initial.rebalance.delay.ms");
            let delay_ms = delay_ms.unwrap_or(config.initial_rebalance_delay_ms);
            self.own.first_assignment_at = ctx.clock.monotonic.plus_ms(delay_ms);
            self.own.shutdown_requested_by = None;
        }
        let reason = self.update_member(admission, ctx);
        self.note_reports(&member_id, call, ctx);
        self.update_epoch(reason.as_deref(), ctx);
        let handover = |group: &Self| {
            (group.target_epoch.epoch, group.members[&member_id].current.revoking.len())
        };
        let before = handover(self);
        let delay = self.update_target(ctx);
        self.renew_session(&member_id, ctx);
        let is_changed = self.reconcile(&member_id, call.owned.as_ref(), ctx);
        if (is_changed || handover(self) != before) && self.own.members_with_endpoint > 0 {
            self.own.note_endpoint_change();
        }
        let (layout, _) = self.own.layout(ctx);
        let current = &self.members[&member_id].current;
        // A client reports its tasks after an error, in which it may have lost a reply. Endpoint epochs do not outlive a coordinator.
        let lacks_tasks =
            call.owned.as_ref().is_some_and(|it| it.iter().ne(current.assigned.keys()));
        let lacks_endpoints = call.endpoints_epoch != self.own.endpoints_epoch
            || (call.owned.is_some() && self.own.members_with_endpoint > 0);
        let interval_ms = overrides.number::<i32>("task.offset.interval.ms");
        let lag = overrides.number("acceptable.recovery.lag");
        let reply = StreamsHeartbeatReply {
            member_epoch: current.epoch,
            heartbeat_interval_ms: Streams::timing(&self.id, ctx).heartbeat_interval_ms,
            task_offset_interval_ms: (interval_ms.unwrap_or(config.task_offset_interval_ms))
                .max(config.task_offset_interval_ms_min),
            acceptable_recovery_lag: Some(lag.unwrap_or(config.acceptable_recovery_lag)),
            statuses: self.statuses(&member_id, [delay, layout.problem.clone()], ctx),
            assignment: (call.member_epoch == JOIN_EPOCH || is_changed || lacks_tasks)
                .then(|| current.assigned.keys().cloned().collect()),
            endpoints_epoch: self.own.endpoints_epoch,
            endpoints: lacks_endpoints.then(|| self.endpoints(&layout, ctx)),
            missing_topics: layout.missing.clone(),
        };
        self.reply(&member_id, token, GroupReply::StreamsHeartbeat(Ok(reply)), ctx);
    }

    /// Handles the last heartbeat of a member.
    pub(in crate::group) fn last_heartbeat(
        &mut self,
        call: &StreamsHeartbeatCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        // The request also counts if the member has been removed meanwhile.
        self.note_shutdown(call);
        if let Some(member_id) = self.leave(call.caller(), ctx)? {
            self.remove_member(&member_id, &format!("member {member_id} left"), ctx);
        }
        let reply = StreamsHeartbeatReply { member_epoch: call.member_epoch, ..Default::default() };
        ctx.reply_when_committed(token, GroupReply::StreamsHeartbeat(Ok(reply)));
        Ok(())
    }

    /// Stores the member. Returns why the group needs a new assignment, if it does.
    fn update_member(
        &mut self,
        Admission { member_id, replaced, profile }: Admission<Streams>,
        ctx: &mut Context<'_>,
    ) -> Option<String> {
        let mut action = None;
        let returned = replaced.as_ref().map(|_| Cause::StaticReturned);
        if let Some(old_id) = replaced {
            // The caller can be a member already, under no or another instance id.
            if old_id != member_id && self.members.contains_key(&member_id) {
                self.delete_member(&member_id, ctx);
                action = Some((Cause::StaticReplaced, "took the place of another"));
            }
            self.own.take_reports(&old_id);
            self.hand_over(&old_id, &member_id, ctx);
        }
        let old = self.members.get(&member_id).map(|member| &member.profile);
        if old != Some(&profile) {
            action = action.or(match old {
                None => Some((Cause::Joined, "joined")),
                // A static member that returns keeps its tasks.
                Some(old) if profile.instance_id.is_some() && is_placed_alike(old, &profile) => {
                    None
                }
                Some(_) => Some((Cause::MemberChanged, "changed its settings")),
            });
            self.write(StreamsRecord::Member(member_id.clone(), Some(profile)), ctx);
        }
        if let Some(cause) = action.map(|(cause, _)| cause).or(returned) {
            self.note_member(&member_id, cause, None, ctx);
        }
        action.map(|(_, action)| format!("member {member_id} {action}"))
    }

    fn note_shutdown(&mut self, call: &StreamsHeartbeatCall) {
        if call.requests_shutdown {
            self.own.shutdown_requested_by.get_or_insert_with(|| call.member_id.clone());
        }
    }

    /// Notes what is not stored. A state directory can have tasks of older topologies, which are left out.
    fn note_reports(
        &mut self,
        member_id: &MemberId,
        call: &StreamsHeartbeatCall,
        ctx: &Context<'_>,
    ) {
        self.note_shutdown(call);
        if call.task_offsets.is_none() && call.task_end_offsets.is_none() {
            return;
        }
        let (layout, _) = self.own.layout(ctx);
        let update = |known: &mut TaskOffsets, reported: &Option<TaskOffsets>| {
            if let Some(reported) = reported {
                known.clone_from(reported);
                known.retain(|id, _| layout.contains(id));
            }
        };
        let mut known = self.own.take_reports(member_id);
        let before = known.bytes();
        update(&mut known.current, &call.task_offsets);
        update(&mut known.end, &call.task_end_offsets);
        // They only improve the next assignment, so the member stays if there is no memory for them.
        let bytes = known.bytes();
        if ctx.config.budget.has_room(Growth::Lasting, bytes.saturating_sub(before)) {
            self.own.reported_bytes += bytes;
            self.own.offsets.insert(member_id.clone(), known);
        }
    }

    fn statuses(
        &self,
        member_id: &str,
        of_group: [Option<Status>; 2],
        ctx: &Context<'_>,
    ) -> Vec<Status> {
        let profile = &self.members[member_id].profile;
        let own = profile.topology_epoch;
        let newer = self.own.topology.as_ref().map(|it| it.epoch).filter(|epoch| *epoch > own);
        let stale = newer.map(|epoch| {
            let detail = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {epoch}."
            );
            (StatusCode::StaleTopology, detail)
        });
        let shutdown = self.own.shutdown_requested_by.as_ref().map(|id| {
            let detail =
                format!("Streams group member {id} has asked the whole application to shut down.");
            (StatusCode::ShutdownApplication, detail)
        });
        let mut missing = self.required_tags(ctx);
        missing.retain(|key| profile.client_tags.iter().all(|tag| tag.key != *key));
        let tags = (!missing.is_empty()).then(|| {
            let detail = format!(
                "The group requires the tags {}: set client.tag.* for each.",
                missing.join(", ")
            );
            (StatusCode::MissingClientTags, detail)
        });
        [stale].into_iter().chain(of_group).chain([shutdown, tags]).flatten().collect()
    }
}

fn is_placed_alike(a: &StreamsProfile, b: &StreamsProfile) -> bool {
    (a.topology_epoch, &a.rack_id, &a.process_id, &a.client_tags)
        == (b.topology_epoch, &b.rack_id, &b.process_id, &b.client_tags)
}

fn updated_profile(old: StreamsProfile, call: &StreamsHeartbeatCall) -> StreamsProfile {
    let text = |text: &Option<String>| text.as_ref().map(Str::from);
    let tag = |(key, value): (&String, &String)| KeyValue { key: key.into(), value: value.into() };
    let tags = call.client_tags.as_ref().map(|tags| tags.iter().map(tag).collect());
    StreamsProfile {
        instance_id: text(&call.instance_id).or(old.instance_id),
        rack_id: text(&call.rack_id).or(old.rack_id),
        client_id: (&call.client_id).into(),
        client_host: (&call.client_host).into(),
        rebalance_timeout_ms: call.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        topology_epoch: call.topology.as_ref().map_or(old.topology_epoch, |it| it.epoch),
        process_id: text(&call.process_id).unwrap_or(old.process_id),
        endpoint: call
            .endpoint
            .clone()
            .or(old.endpoint.filter(|_| call.member_epoch != JOIN_EPOCH)),
        client_tags: tags.unwrap_or(old.client_tags),
    }
}
