//! Tries the logins to other nodes regularly and on request, for `health`, the console, the metrics and `/readyz`.
//!
//! Shard 0 does that for a broker. A DescribeConfigs request that names only [`LATEST`] or [`FRESH`] gets the findings as settings.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::zip;
use millrace_config::BrokerConfig;
use millrace_config::cluster::NodeSecurity;
use millrace_config::listeners::SecurityProtocol;
use millrace_formats::types::NodeId;
use millrace_metadata::configs::ResourceKind;

use super::authorization::{Operation, Resource};
use super::describe_configs::state;
use super::{NodeContext, RequestContext, Service, controller_logins, on_shard};
use crate::cluster::connection::{HostPort, NodeErrorCause, broker_address};
use crate::cluster::login_trial::{Answer, after_restart, try_logins};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsResponseConfig, DescribeConfigsResponseResource,
};
use crate::protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

const LATEST: &str = "millrace.logins.latest";
const FRESH: &str = "millrace.logins.fresh";

/// The kinds of findings, which docs/reference/health-commands.md describes.
const TRIED: &str = "tried";
const REFUSED: &str = "refused";
const UNKNOWN: &str = "unknown";
const UNREACHABLE: &str = "unreachable";
const LOCKED_OUT: &str = "locked.out";
const UNUSABLE_STORE: &str = "unusable.store";
const UNUSABLE_LOGIN: &str = "unusable.login";

const INTERVAL_MS: u64 = 15_000;
/// While the broker's own listener has only refused it, because its readiness depends on that.
const LOCKED_OUT_INTERVAL_MS: u64 = 2_000;
/// How many requests may have trials at a time.
const REQUESTS_MAX: usize = 8;
const BUSY: &str = "too many checks run at once";

/// Kinds, with the nodes or listeners that they concern.
type Findings = Vec<(&'static str, String)>;

/// The trials of a thread.
#[derive(Default)]
pub(super) struct NodeLogins {
    latest: RefCell<Findings>,
    /// Whether the broker's own listener has ever accepted its password. `None` until it has answered.
    was_admitted: Cell<Option<bool>>,
    /// Each request with a trial holds a reference.
    requests: Rc<()>,
}

impl NodeLogins {
    fn admit_request(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.requests) <= REQUESTS_MAX).then(|| Rc::clone(&self.requests))
    }
}

fn is_secured(security: &NodeSecurity) -> bool {
    security.protocol != SecurityProtocol::Plaintext
}

/// How the node connects to the configured controllers, and their addresses.
pub(super) fn controllers(config: &BrokerConfig) -> Option<(&NodeSecurity, Vec<HostPort>)> {
    if let Some(cluster) = &config.cluster {
        return Some((&cluster.controller_security, cluster.controllers.clone()));
    }
    let own = config.controller.as_ref()?;
    let voters = own.voters.iter().map(|(_, address)| address);
    let voters = voters.filter(|it| !own.bootstrap_servers.contains(it));
    Some((&own.security, voters.chain(&own.bootstrap_servers).cloned().collect()))
}

fn has_logins(config: &BrokerConfig) -> bool {
    controllers(config).is_some_and(|(security, _)| is_secured(security))
        || config.cluster.as_ref().is_some_and(|it| is_secured(&it.broker_security))
}

/// Begins the regular trials. When this returns, the readiness of the broker reflects whether it has a valid password.
pub(crate) async fn watch(node: &Service) {
    if node.client.shard() != 0 || !has_logins(&node.config) {
        return;
    }
    if node.config.cluster.as_ref().is_some_and(|it| it.broker_security.login.is_some()) {
        try_brokers(node, &[node.node_id()]).await;
    }
    let (env, node) = (node.client.env(), node.clone());
    env.spawn(async move {
        let env = node.client.env();
        while !node.client.is_stopping() {
            try_all(&node).await;
            let pause_ms = match node.node_logins.was_admitted.get() {
                Some(false) => LOCKED_OUT_INTERVAL_MS,
                _ => INTERVAL_MS,
            };
            env.sleep_until(env.now().plus_ms(pause_ms)).await;
        }
    });
}

async fn try_all(node: &NodeContext) -> Findings {
    let of_stores = load_stores(node).await;
    let ids: Vec<_> = {
        let image = node.image();
        let brokers = image.cluster.brokers.values();
        brokers.filter(|it| !it.fenced || it.id == node.node_id()).map(|it| it.id).collect()
    };
    let (mut findings, more) = zip(try_brokers(node, &ids), try_controllers(node)).await;
    findings.extend(more.into_iter().chain(of_stores));
    findings.extend(read_logins(node).await);
    let unreadable = findings.iter().filter(|(kind, _)| *kind == UNUSABLE_LOGIN).count();
    node.metrics.counters().set_unreadable_logins(unreadable as u64);
    let previous = node.node_logins.latest.replace(findings.clone());
    let refusals: Vec<_> = findings.iter().filter(|(kind, _)| *kind == REFUSED).collect();
    node.metrics.counters().set_refused_logins(refusals.len() as u64);
    for (_, refusal) in refusals.into_iter().filter(|it| !previous.contains(it)) {
        tracing::warn!(%refusal,
            "a node refuses the configured credentials of this one: restart no node (docs/operate/rotation.md)");
    }
    findings
}

async fn try_brokers(node: &NodeContext, ids: &[NodeId]) -> Findings {
    let cluster = node.config.cluster.as_ref().filter(|it| is_secured(&it.broker_security));
    let Some(cluster) = cluster else { return Findings::new() };
    let (env, image) = (node.client.env(), node.image());
    let known = ids.iter().filter_map(|id| Some((*id, broker_address(&image, cluster, *id).ok()?)));
    let (ids, addresses): (Vec<_>, Vec<_>) = known.unzip();
    let security = after_restart(env, &cluster.broker_security).await;
    let answers = try_logins(env, &security, &addresses).await;
    let was_admitted = &node.node_logins.was_admitted;
    match ids.iter().zip(&answers).find(|(id, _)| **id == node.node_id()) {
        Some((_, Answer::Accepted(_))) => was_admitted.set(Some(true)),
        Some((_, Answer::Refused(NodeErrorCause::Authentication(_)))) => {
            was_admitted.set(was_admitted.get().or(Some(false)));
        }
        _ => {}
    }
    // The only broker needs no login. One that was admitted stays ready, or a changed password would take all out of a load balancer.
    let has_peers = image.cluster.brokers.len() > 1;
    let is_locked_out = has_peers && was_admitted.get() == Some(false);
    node.metrics.counters().set_locked_out(is_locked_out);
    if !has_peers {
        return Findings::new();
    }
    let mut findings = judge(ids.iter().map(|id| format!("broker {id}")).collect(), &answers);
    findings.extend(is_locked_out.then_some((LOCKED_OUT, security.listener)));
    findings
}

async fn try_controllers(node: &NodeContext) -> Findings {
    let secured = controllers(&node.config).filter(|(security, _)| is_secured(security));
    let Some((security, addresses)) = secured else { return Findings::new() };
    let env = node.client.env();
    let answers = try_logins(env, &after_restart(env, security).await, &addresses).await;
    judge(addresses.iter().map(|it| format!("controller {it}")).collect(), &answers)
}

/// A silent node is no finding if another one has accepted the same credentials, because it may be switched off.
fn judge(nodes: Vec<String>, answers: &[Answer]) -> Findings {
    let is_accepted = answers.iter().any(|it| matches!(it, Answer::Accepted(_)));
    let findings = nodes.into_iter().zip(answers).filter_map(|(node, answer)| match answer {
        Answer::Refused(cause) => Some((REFUSED, format!("{node}: {cause}"))),
        Answer::TimedOut if !is_accepted => Some((UNKNOWN, format!("{node} does not answer"))),
        _ => None,
    });
    findings.collect()
}

/// A trial just after a change of the files must use the new certificates.
async fn load_stores(node: &NodeContext) -> Findings {
    // The broker of the process looks after them.
    if node.metadata_owner.own_quorum().is_some() && node.config.has_broker() {
        return Findings::new();
    }
    let (config, current) = (Arc::clone(&node.config), node.current_config());
    match node.client.env().run_blocking(move || config.tls.refresh_and_check(&current.tls)).await {
        Ok(listeners) => listeners.into_iter().map(|name| (UNUSABLE_STORE, name)).collect(),
        Err(error) => vec![(UNKNOWN, error.to_string())],
    }
}

/// If the files have no valid login, the trials use the current one, and so say nothing about a restart.
async fn read_logins(node: &NodeContext) -> Findings {
    let to_brokers = node.config.cluster.as_ref().map(|it| &it.broker_security);
    let to_controllers = controllers(&node.config).map(|it| it.0);
    let mut findings = Findings::new();
    for security in to_brokers.into_iter().chain(to_controllers) {
        let Some(source) = security.login_source.clone() else { continue };
        match node.client.env().run_blocking(move || source.is_unusable()).await {
            Ok(false) => {}
            Ok(true) => findings.push((UNUSABLE_LOGIN, security.listener.clone())),
            Err(error) => findings.push((UNKNOWN, error.to_string())),
        }
    }
    findings
}

async fn findings(node: Service, is_fresh: bool) -> Findings {
    if !is_fresh {
        return node.node_logins.latest.borrow().clone();
    }
    let Some(_request) = node.node_logins.admit_request() else {
        return vec![(UNKNOWN, BUSY.to_owned())];
    };
    Box::pin(try_all(&node)).await
}

/// The entries of a controller that runs without a broker.
async fn of_controller(
    node: &NodeContext,
    id: NodeId,
    request: &DescribeConfigsRequest,
) -> Vec<DescribeConfigsResponseConfig> {
    let secured = controllers(&node.config).filter(|(security, _)| is_secured(security));
    let Some((security, _)) = secured else { return Vec::new() };
    let Some(_request) = node.node_logins.admit_request() else {
        return vec![state(UNREACHABLE, BUSY.to_owned())];
    };
    let entries = controller_logins::ask(node, security, id, request).await;
    entries.unwrap_or_else(|cause| vec![state(UNREACHABLE, cause)])
}

/// Answers a request for the findings. Describe on the cluster suffices, as for the rest of `health --restart`.
pub(super) async fn describe(
    node: &Service,
    context: &RequestContext,
    request: &DescribeConfigsRequest,
) -> Option<DescribeConfigsResponse> {
    let [resource] = &request.resources[..] else { return None };
    let [key] = resource.configuration_keys.as_deref()? else { return None };
    let id: NodeId = resource.resource_name.as_str().parse().ok()?;
    let is_broker = node.broker().is_some();
    let is_asked = ResourceKind(resource.resource_type) == ResourceKind::BROKER
        && (id == node.node_id() || is_broker)
        && [LATEST, FRESH].contains(&key.as_str());
    let is_permitted = || {
        node.is_authorized(context, Operation::Describe, Resource::Cluster)
            || (!is_broker && node.may_act_as_broker(&context.peer))
    };
    if !is_asked || !is_permitted() {
        return None;
    }
    let (is_fresh, mut configs) = (key.as_str() == FRESH, Vec::new());
    if id != node.node_id() {
        configs = Box::pin(of_controller(node, id, request)).await;
    } else if has_logins(&node.config) {
        let found = match node.broker() {
            Some(broker) => {
                on_shard(broker, 0, move |first| findings(Service::Broker(first), is_fresh)).await
            }
            None => findings(node.clone(), is_fresh).await,
        };
        configs.push(state(TRIED, true.to_string()));
        configs.extend(found.into_iter().map(|(kind, subject)| state(kind, subject)));
    }
    let result = DescribeConfigsResponseResource {
        error_code: 0,
        error_message: None,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs,
    };
    Some(DescribeConfigsResponse { results: vec![result], ..DescribeConfigsResponse::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_unknown_unless_another_node_accepts() {
        let kinds = |answers: [Answer; 2]| -> Vec<_> {
            judge(vec![String::new(); 2], &answers).into_iter().map(|it| it.0).collect()
        };
        assert!(kinds([Answer::TimedOut, Answer::Accepted(0)]).is_empty());
        assert_eq!(kinds([Answer::TimedOut, Answer::Absent]), [UNKNOWN]);
        let refused = Answer::Refused(NodeErrorCause::Tls(String::new()));
        assert_eq!(kinds([refused, Answer::Accepted(0)]), [REFUSED]);
    }
}
