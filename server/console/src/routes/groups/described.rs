//! Asks a group's coordinator, as the user, for the group's state and members.

use std::time::Duration;

use millrace_admin::groups::{GroupDescription, GroupKind};
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;

use crate::call::Call;
use crate::change::Command;
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::{Group, OFFSETS_TOPIC};
use crate::routes::visible::Visible;

/// Short, because a page is most needed while a coordinator is down.
const RETRY_TIME: Duration = Duration::from_millis(500);

/// A group without the topics that the user may not describe.
pub(super) struct Described<'a> {
    pub(super) name: &'a str,
    pub(super) kind: GroupKind,
    pub(super) description: GroupDescription,
    /// Why the description is empty, if it is.
    pub(super) refusal: Option<ApiError>,
    pub(super) visible: Visible,
}

impl<'a> Described<'a> {
    /// A group of the latest sample is found even if its coordinator does not describe it.
    pub(super) fn of(call: &Call<'_>, name: &'a str) -> Result<Self, ApiError> {
        require_describe(call, name)?;
        let visible = Visible::of(call)?;
        let sampled = visible.snapshot.group(name);
        // The search for a coordinator would create that topic.
        if sampled.is_none()
            && call.console.host.topology()?.topics.iter().all(|it| it.name != OFFSETS_TOPIC)
        {
            return Err(not_found());
        }
        let mut kinds = GroupKind::ALL;
        let likely = sampled.and_then(|group| kinds.iter().position(|it| it.name() == group.kind));
        kinds.swap(0, likely.unwrap_or(0));
        let mut cluster = call.cluster();
        for kind in kinds {
            let found = cluster.retry_for(RETRY_TIME, |cluster| kind.describe(cluster, name));
            let (mut description, refusal) = match found {
                Ok(description) if description.state == "Dead" => continue,
                Ok(description) => (description, None),
                Err(error) if is_other_kind(&error) => continue,
                Err(error) if sampled.is_none() => return Err(explain(error)),
                Err(error) => (GroupDescription::default(), Some(explain(error))),
            };
            // The coordinator does not filter the assignments of classic groups.
            for member in &mut description.members {
                member.assignment.retain(|partition| visible.topic(&partition.topic));
            }
            return Ok(Self { name, kind, description, refusal, visible });
        }
        Err(not_found())
    }

    /// Fails if the group has members. The coordinator checks that again when it makes a change.
    pub(super) fn inactive(call: &Call<'_>, name: &'a str) -> Result<Self, ApiError> {
        let group = Self::of(call, name)?;
        let members = match group.member_count() {
            0 => return Ok(group),
            1 => "1 member".to_owned(),
            count => format!("{count} members"),
        };
        Err(ApiError::new(409, "group_active", format!("The group is active: it has {members}.")).remedy(
            "Stop its consumers first. A static member, or one that was killed, stays in the group until its session expires.",
        ))
    }

    pub(super) fn sampled(&self) -> Option<&Group> {
        self.visible.snapshot.group(self.name)
    }

    /// The sample, if it has to stand in for the description.
    fn substitute(&self) -> Option<&Group> {
        self.sampled().filter(|_| self.refusal.is_some())
    }

    pub(super) fn member_count(&self) -> usize {
        self.substitute().map_or(self.description.members.len(), |group| group.members)
    }

    pub(super) fn state(&self) -> &str {
        self.substitute().map_or(self.description.state.as_str(), |group| &group.state)
    }

    pub(super) fn command(&self, call: &Call<'_>, action: &str) -> Command {
        let tool = match self.kind {
            GroupKind::Classic | GroupKind::Consumer => "consumer-groups",
            GroupKind::Share => "share-groups",
            GroupKind::Streams => "streams-groups",
        };
        Command::new(call, tool).flag(action).option("--group", self.name)
    }
}

fn is_other_kind(error: &RequestError) -> bool {
    matches!(error, RequestError::Unsupported { .. })
        || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

fn explain(error: RequestError) -> ApiError {
    match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed) => ApiError::forbidden(
            "The members are hidden, because the group also uses topics that you may not describe.",
        ),
        _ => error.into(),
    }
}

/// The error does not reveal whether the group exists.
pub(super) fn require_describe(call: &Call<'_>, name: &str) -> Result<(), ApiError> {
    if call.may(Operation::Describe, Resource::Group, name)? {
        Ok(())
    } else {
        Err(ApiError::forbidden("You may not describe this group."))
    }
}

pub(super) fn not_found() -> ApiError {
    ApiError::not_found("There is no such group.")
        .remedy("It may have been deleted, or its offsets may have expired.")
}
