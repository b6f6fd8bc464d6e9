//! The checks of `millrace-tools health` that need requests. None is sent that the ACLs would deny, to keep the audit log quiet.

use std::sync::Arc;

use millrace_admin::admin::Admin;
use millrace_admin::broker_dirs;
use millrace_admin::configs::{self, ConfigEntries, ConfigKind};
use millrace_admin::findings::{Report, Severity};
use millrace_admin::health::logins::{self, Purpose};
use millrace_admin::health::{
    BROKERS, PARTITIONS, QUORUM, THROTTLES, brokers, conditions, partitions, quarantine, tiering,
    voters,
};
use millrace_admin::reassignment::requests;
use millrace_admin::survey::{Responses, Survey};

use crate::host::{self, Host, Operation, Resource, THIS_BROKER, User};

/// `may_read_settings` is DescribeConfigs on the cluster.
pub(super) fn check(host: &Arc<dyn Host>, user: &User, may_read_settings: bool) -> Report {
    let mut report = Report::default();
    let admin = &mut Admin::through(host::cluster(host, user), THIS_BROKER);
    let Some(survey) = &mut report.or_fail(BROKERS, Survey::begin(admin)) else { return report };
    let mut rates = None;
    if survey.may_describe_cluster {
        let states =
            if may_read_settings { conditions::describe(survey) } else { Responses::new() };
        conditions::check(&states, &mut report);
        quarantine::check(&states, &mut report);
        tiering::check(&states, &mut report);
        let quorum = voters::check_at_brokers(survey, &states, &mut report);
        let dirs = survey.ask_each(|_, client| broker_dirs::describe(client, Some(&[])));
        brokers::check_disks(&dirs, &mut report);
        logins::check(survey, quorum.as_ref(), Purpose::Console, &mut report);
        if may_read_settings {
            rates = idle_rates(survey);
        } else {
            let message = "checking throttles, the votes of controllers, and corrupt or quarantined records needs \
                the permission DescribeConfigs on the cluster";
            report.add(Severity::NotChecked, THROTTLES, message);
        }
    } else {
        let message = "checking the quorum, disks, throttles and certificates needs the permission Describe on the cluster";
        report.add(Severity::NotChecked, QUORUM, message);
    }
    // Reading the settings of every topic is expensive, and they rarely matter.
    let topics = survey.metadata.topics.iter().filter(|(_, topic)| {
        rates.is_some()
            || topic.partitions.iter().any(|it| it.isr_nodes.len() < it.replica_nodes.len())
    });
    let names: Vec<_> = topics.map(|(name, _)| name.as_str()).collect();
    let permitted = host.permitted(user, Operation::DescribeConfigs, Resource::Topic, &names);
    let permitted = report.or_fail(PARTITIONS, permitted).unwrap_or_default();
    if permitted.contains(&false) {
        let message =
            "checking min.insync.replicas needs the permission DescribeConfigs on each topic";
        report.add(Severity::NotChecked, PARTITIONS, message);
    }
    let names: Vec<_> =
        names.into_iter().zip(permitted).filter(|it| it.1).map(|it| it.0.to_owned()).collect();
    let throttled = partitions::check(survey, &names, &mut report);
    if let Some(rates) = rates {
        let dirs = survey.log_dirs();
        brokers::check_throttles(survey, (&rates, &dirs), throttled, &mut report);
    }
    // The causes have the addresses of the inter-broker listener.
    for cause in survey.brokers.iter_mut().filter_map(|it| it.failure.as_mut()) {
        *cause = "no response".to_owned();
    }
    brokers::check(survey, &mut report);
    report
}

/// The throttled rates of the brokers, if there is one although no partition is moving.
fn idle_rates(survey: &mut Survey<'_>) -> Option<Responses<ConfigEntries>> {
    let rates = survey.ask_each(|id, client| {
        let found = configs::describe(
            client,
            ConfigKind::Broker,
            &[id.to_string()],
            Some(&brokers::RATES),
            false,
        );
        Ok(found?.pop().unwrap_or_default().1)
    });
    let is_idle = rates.values().flatten().any(brokers::is_throttled)
        && requests::list(survey.admin).is_ok_and(|it| it.is_empty());
    is_idle.then_some(rates)
}
