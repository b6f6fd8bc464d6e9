//! The findings of a check, in sentences.

use millrace_admin::findings::{self, Report, Severity, Status};
use millrace_client::clock::unix_ms;
use serde::Serialize;

use crate::call::Call;
use crate::error::{ApiError, sentence};
use crate::host::{Operation, Resource};
use crate::monitor::Snapshot;

const SUBJECTS_MAX: usize = 10;

pub(crate) struct Verdict {
    pub(crate) status: &'static str,
    pub(crate) checked_ms: i64,
    /// The most severe come first.
    pub(crate) findings: Vec<Finding>,
    pub(crate) not_checked: Vec<String>,
    grants: Grants,
}

/// What the ACLs allowed when a check began. Counts and sums also depend on topics and groups that no finding names.
pub(super) struct Grants {
    topics: Vec<String>,
    groups: Vec<String>,
    allowed: Vec<bool>,
}

impl Grants {
    pub(super) fn of(call: &Call<'_>, snapshot: &Snapshot) -> Result<Self, ApiError> {
        let topics = snapshot.topics.iter().map(|it| it.name.clone()).collect();
        let groups = snapshot.groups.iter().map(|it| it.name.clone()).collect();
        let names = Self { topics, groups, allowed: Vec::new() };
        Ok(Self { allowed: names.allowed_now(call)?, ..names })
    }

    fn allowed_now(&self, call: &Call<'_>) -> Result<Vec<bool>, ApiError> {
        let (cluster, mut allowed) = ([String::new()], Vec::new());
        for (operation, resource, names) in [
            (Operation::Describe, Resource::Cluster, &cluster[..]),
            (Operation::DescribeConfigs, Resource::Cluster, &cluster[..]),
            (Operation::Describe, Resource::Topic, &self.topics[..]),
            (Operation::DescribeConfigs, Resource::Topic, &self.topics[..]),
            (Operation::Read, Resource::Topic, &self.topics[..]),
            (Operation::Describe, Resource::Group, &self.groups[..]),
        ] {
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            allowed.append(&mut call.permitted(operation, resource, &names)?);
        }
        Ok(allowed)
    }
}

#[derive(Serialize)]
pub(crate) struct Finding {
    check: &'static str,
    severity: &'static str,
    message: String,
    remedy: String,
    subjects: Vec<Subject>,
    subjects_total: usize,
}

#[derive(Serialize)]
struct Subject {
    text: String,
    topic: Option<String>,
    group: Option<String>,
}

impl Verdict {
    pub(super) fn new(report: &Report, grants: Grants) -> Self {
        let (mut findings, mut not_checked) = (Vec::new(), Vec::new());
        for found in report.findings() {
            // The causes of a failed check are left out, because they can name anything.
            let incomplete = || format!("The check of the {} is incomplete.", found.check);
            match found.severity {
                Severity::Error => findings.push(Finding::new("critical", found)),
                Severity::Warning => findings.push(Finding::new("warning", found)),
                // The error is the likely cause, and more warnings would distract from it.
                Severity::CheckFailed if report.has(Severity::Error) => {
                    not_checked.push(incomplete())
                }
                Severity::CheckFailed => findings.push(Finding {
                    check: found.check,
                    severity: "warning",
                    message: incomplete(),
                    remedy:
                        "A request has failed. `millrace-tools health` asks each broker directly."
                            .to_owned(),
                    subjects: Vec::new(),
                    subjects_total: 0,
                }),
                _ => not_checked.push(sentence(&found.message)),
            }
        }
        let status = match report.status() {
            Status::Healthy => "healthy",
            Status::Warning => "warning",
            Status::Unknown => "unknown",
            Status::Unhealthy => "critical",
        };
        Self { status, checked_ms: unix_ms(), findings, not_checked, grants }
    }

    /// The ACLs may have changed since the check. A subject can be newer than the grants.
    pub(super) fn is_still_permitted(&self, call: &Call<'_>) -> Result<bool, ApiError> {
        let (mut topics, mut groups) = (Vec::new(), Vec::new());
        for subject in self.findings.iter().flat_map(|it| &it.subjects) {
            topics.extend(subject.topic.as_deref());
            groups.extend(subject.group.as_deref());
        }
        Ok(self.grants.allowed_now(call)? == self.grants.allowed
            && !call.permitted(Operation::Describe, Resource::Topic, &topics)?.contains(&false)
            && !call.permitted(Operation::Describe, Resource::Group, &groups)?.contains(&false))
    }
}

impl Finding {
    fn new(severity: &'static str, found: &findings::Finding) -> Self {
        let subjects = found.items.iter().zip(&found.subjects).map(|(text, subject)| {
            let (topic, group) = match subject.clone() {
                findings::Subject::Cluster => (None, None),
                findings::Subject::Topic(name) => (Some(name), None),
                findings::Subject::Group(name) => (None, Some(name)),
            };
            Subject { text: text.clone(), topic, group }
        });
        let remedy = found.remedy.as_deref().unwrap_or_default();
        Self {
            check: found.check,
            severity,
            message: sentence(&found.message),
            remedy: if remedy.starts_with('`') {
                format!("Run {remedy}.")
            } else {
                sentence(remedy)
            },
            subjects: subjects.take(SUBJECTS_MAX).collect(),
            subjects_total: found.count,
        }
    }
}
