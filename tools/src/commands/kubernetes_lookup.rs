//! `millrace-tools kubernetes-lookup`: asks Kubernetes for what a pod cannot learn from the downward API (docs/reference/chart.md).

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use clap::{ArgGroup, Args};
use millrace_client::clock::{now, sleep};
use millrace_formats::text::escape::escape;
use millrace_security::sasl::oauth::endpoint::{TIMEOUT_MS, direct_agent};
use millrace_security::tls::TlsSettings;
use serde_json::Value;

use super::error::{CommandError, invalid, print_warning};
use crate::output::Output;

/// Where a pod finds `token`, `ca.crt` and `namespace`.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(group = ArgGroup::new("facts").required(true).multiple(true).args(["rack_label", "node_address", "load_balancer", "node_port"]))]
pub(super) struct LookupArgs {
    /// The directory for the files `rack`, `host` and `port`.
    #[arg(long, value_name = "DIR")]
    directory: PathBuf,
    /// The node of the pod.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Write this label of the node to `rack`.
    #[arg(long, value_name = "LABEL", requires = "node")]
    rack_label: Option<String>,
    /// Write the node's address of this type, such as `ExternalIP`, to `host`.
    #[arg(long, value_name = "TYPE", requires = "node")]
    node_address: Option<String>,
    /// Write the address of this Service's load balancer to `host`.
    #[arg(long, value_name = "SERVICE", conflicts_with = "node_address")]
    load_balancer: Option<String>,
    /// Write the node port of this Service to `port`.
    #[arg(long, value_name = "SERVICE")]
    node_port: Option<String>,
    /// How long to wait for a missing value, such as the address of a new load balancer.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    wait: u32,
}

impl LookupArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let api = Api::of_this_pod()?;
        let deadline = now() + Duration::from_secs(self.wait.into());
        let mut reported = String::new();
        let facts = loop {
            match self.find(&api) {
                Ok(facts) => break facts,
                Err(cause) if now() >= deadline => return invalid(cause),
                Err(cause) if cause == reported => {}
                Err(cause) => {
                    print_warning(&format!("waiting, because {cause}"));
                    reported = cause;
                }
            }
            sleep(RETRY_PAUSE);
        };
        for (name, value) in facts {
            let path = self.directory.join(name);
            fs::write(&path, &value)
                .or_else(|error| invalid(format!("cannot write {}: {error}", path.display())))?;
            writeln!(out, "{name}: {}", escape(&value))?;
            out.set(name, value);
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The name and the content of each file.
    fn find(&self, api: &Api) -> Result<Vec<(&'static str, String)>, String> {
        let mut facts = Vec::new();
        let name = self.node.as_deref().unwrap_or_default();
        if let Some(label) = &self.rack_label {
            let rack = text(&api.node(name)?["metadata"]["labels"][label]).ok_or(format!(
                "the node {name} has no label {label}: add it, or change rackAwareness.topologyKey"
            ))?;
            facts.push(("rack", rack));
        }
        if let Some(kind) = &self.node_address {
            let node = api.node(name)?;
            let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
            let host = addresses.find(|address| address["type"] == **kind);
            let host = host.and_then(|address| host_of(&address["address"])).ok_or(format!(
                "the node {name} has no address of the type {kind}: change externalAccess.nodeAddressType"
            ))?;
            facts.push(("host", host));
        }
        if let Some(name) = &self.load_balancer {
            let ingress = &api.service(name)?["status"]["loadBalancer"]["ingress"][0];
            let host = host_of(&ingress["hostname"]).or_else(|| host_of(&ingress["ip"])).ok_or(format!(
                "the Service {name} has no load balancer yet: see its events, or set externalAccess.type=NodePort"
            ))?;
            facts.push(("host", host));
        }
        if let Some(name) = &self.node_port {
            let port = api.service(name)?["spec"]["ports"][0]["nodePort"].as_u64();
            facts.push((
                "port",
                port.ok_or(format!("the Service {name} has no node port"))?.to_string(),
            ));
        }
        Ok(facts)
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

fn host_of(value: &Value) -> Option<String> {
    text(value).map(bracketed)
}

/// An IPv6 address needs brackets before a port.
fn bracketed(host: String) -> String {
    if host.contains(':') { format!("[{host}]") } else { host }
}

/// The API server, as the service account of the pod sees it.
struct Api {
    agent: ureq::Agent,
    address: String,
}

impl Api {
    fn of_this_pod() -> Result<Self, CommandError> {
        let (Ok(host), Ok(port)) =
            (env::var("KUBERNETES_SERVICE_HOST"), env::var("KUBERNETES_SERVICE_PORT"))
        else {
            return invalid(
                "KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set: run this command in a pod",
            );
        };
        let setting = |name: &str| match name {
            "ssl.truststore.type" => Some("PEM".to_owned()),
            "ssl.truststore.location" => Some(format!("{ACCOUNT}/ca.crt")),
            _ => None,
        };
        let tls = TlsSettings::read(&setting).and_then(|it| it.load()?.client_config());
        let tls = tls.or_else(|error| invalid(format!("cannot verify the API server: {error}")))?;
        let address = format!("{}:{port}", bracketed(host));
        Ok(Self { agent: direct_agent(Some(tls), TIMEOUT_MS), address })
    }

    fn node(&self, name: &str) -> Result<Value, String> {
        self.get(&format!("nodes/{name}"))
    }

    fn service(&self, name: &str) -> Result<Value, String> {
        self.get(&format!("namespaces/{}/services/{name}", account_file("namespace")?))
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        let url = format!("https://{}/api/v1/{path}", self.address);
        let failed = |error: ureq::Error| format!("the request for {url} failed: {error}");
        // The kubelet replaces the token before it expires.
        let authorization = format!("Bearer {}", account_file("token")?);
        let request = self.agent.get(&url).header("Authorization", authorization);
        let mut response = request.call().map_err(failed)?;
        let status = response.status();
        let body = response.body_mut().read_to_vec().map_err(failed)?;
        match serde_json::from_slice::<Value>(&body) {
            Ok(object) if status.is_success() => Ok(object),
            Ok(refusal) if status.as_u16() == 403 => Err(format!(
                "{}: grant it, or set rbac.create=true",
                refusal["message"].as_str().unwrap_or("a permission is missing")
            )),
            _ => Err(format!("{url} answered with the status {status} and no such object")),
        }
    }
}

fn account_file(name: &str) -> Result<String, String> {
    let path = Path::new(ACCOUNT).join(name);
    let text = fs::read_to_string(&path);
    Ok(text
        .map_err(|error| format!("{} cannot be read: {error}", path.display()))?
        .trim()
        .to_owned())
}
