//! The HTTP server of the admin port: connections, routes and responses.

mod bean_page;
mod connections;
mod console;
pub(super) mod exporter;
mod login;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Once};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header, uri::Authority};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures_lite::future;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use millrace_config::admin::{ADMIN_REMOTE_ACCESS, RemoteAccess, TLS_NAME};
use millrace_formats::text::escape::escape_utf16;
use millrace_io::clock::monotonic;
use millrace_mbeans::Dialect;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use self::bean_page::{BeanPage, SharedPage};
use self::connections::{Connections, Protection};
use super::cluster_view::ClusterView;
use super::console::Ends;
use super::health::{Health, lagging_replicas};
use super::metrics::{controller_exposition, exposition, put_process};
use super::prometheus::Exposition;
use super::queue::{ReportContent, ShardReport, ShardUnresponsive};
use super::shard_use::ShardUse;
use super::stages::{StagesResponse, parse_since};
use super::{AdminListener, AdminState, RunningBroker};
use crate::deprecated::json::{Document, WithDeprecated};
use crate::deprecated::table::HEALTH_ROUTE;
use crate::deprecated::{self, Place};
use crate::limits::{
    ACCEPT_PAUSE_MS, ADMIN_CONNECTION_TIMEOUT_MS, ADMIN_HEADER_BYTES_MAX, ADMIN_HEADER_TIMEOUT_MS,
};
use crate::tls::Reloading;

const TEXT_PLAIN: &str = "text/plain; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const JSON: &str = "application/json";
/// The query parameter of `/metrics` that selects the deprecated values of the label `stage`.
const DEPRECATED_STAGES: &str = "stage_names=deprecated";
/// The query parameter of `/metrics` that selects only what the JMX exporter would serve.
const ONLY_JMX: &str = "only=jmx";
/// The query parameter of `/metrics` that omits Kafka's MBeans.
const ONLY_OWN: &str = "only=own";
/// The query parameter of `/readyz` that also requires the replicas of the broker to be in sync.
const IN_SYNC: &str = "replicas=in-sync";

/// Serves requests until `ended` completes.
pub(super) async fn serve(
    port: AdminListener,
    broker: Arc<AdminState>,
    ended: oneshot::Receiver<()>,
) -> io::Result<()> {
    let AdminListener { listener, address, remote_access } = port;
    let listener = TcpListener::from_std(listener)?;
    let is_public = remote_access == RemoteAccess::All && !address.ip().is_loopback();
    let tls = broker.config.tls.contexts.get(TLS_NAME).cloned();
    let page = SharedPage::new(BeanPage::new(Dialect::Strimzi).into());
    // The checks apply to all paths, except for the routes that are added after them.
    let mut router = Router::new()
        .route("/metrics", get(metrics).layer(Extension(page)))
        .route("/v1/stages", get(stages))
        .route("/v1/shards", get(shards))
        .fallback(not_found)
        .layer(from_fn(connections::protect))
        .layer(from_fn_with_state(Arc::clone(&broker), login::require_login));
    if !is_public {
        router = router.layer(from_fn(allow_local_only));
    }
    let router = router
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route(HEALTH_ROUTE.0, get(deprecated_probe))
        .layer(from_fn_with_state(console::Gateway::new(Arc::clone(&broker)), console::intercept))
        .with_state(broker);
    let served = async {
        let infallible: Infallible = accept(&listener, &router, tls).await;
        match infallible {}
    };
    let ended = async { drop(ended.await) };
    future::or(served, ended).await;
    Ok(())
}

async fn accept(
    listener: &TcpListener,
    router: &Router,
    tls: Option<Arc<Reloading>>,
) -> Infallible {
    let mut connections = Connections::new();
    loop {
        match connections.next(listener.accept()).await {
            Ok((stream, peer)) => {
                let (router, tls) = (router.clone().layer(Extension(peer)), tls.clone());
                let mut ends =
                    Ends { peer, local: stream.local_addr().ok().map(|it| it.ip().to_canonical()) };
                ends.peer.set_ip(peer.ip().to_canonical());
                // Otherwise the end of a large response over TLS can wait for a delayed acknowledgement.
                stream.set_nodelay(true).unwrap_or_default();
                let serve = |protection: Protection| async move {
                    let router = router.layer(Extension(protection)).layer(Extension(ends));
                    match tls {
                        Some(tls) => serve_tls(stream, peer, &tls, router).await,
                        None => serve_connection(stream, router).await,
                    }
                };
                connections.add(serve).await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection to the admin port");
                sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
            }
        }
    }
}

async fn serve_tls(stream: TcpStream, peer: SocketAddr, tls: &Reloading, router: Router) {
    let Some(config) = tls.server() else { return };
    let handshake = TlsAcceptor::from(config).accept(stream);
    match timeout(Duration::from_millis(ADMIN_HEADER_TIMEOUT_MS), handshake).await {
        Ok(Ok(stream)) => serve_connection(stream, router).await,
        Ok(Err(error)) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(error) => {
                let cause = crate::tls::explain(error);
                tracing::warn!(client = %peer, %cause, "a TLS handshake on the admin port failed");
            }
            None => tracing::debug!(%error, "a connection to the admin port failed"),
        },
        Err(_) => tracing::debug!("closing a connection to the admin port without a TLS handshake"),
    }
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin, router: Router) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(ADMIN_HEADER_TIMEOUT_MS))
        .max_buf_size(ADMIN_HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    match timeout(Duration::from_millis(ADMIN_CONNECTION_TIMEOUT_MS), connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a connection to the admin port failed"),
        Err(_) => {
            tracing::debug!("closing a connection to the admin port that was open for too long")
        }
    }
}

fn plain_text(status: StatusCode, text: &str) -> Response {
    (status, [(header::CONTENT_TYPE, TEXT_PLAIN)], format!("{text}\n")).into_response()
}

/// Rejects requests of other machines.
async fn allow_local_only(
    Extension(peer): Extension<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    match check_local(peer.ip(), request.headers(), request.uri()) {
        Ok(()) => next.run(request).await,
        Err((status, why)) => plain_text(status, &why),
    }
}

/// Checks that a request comes from this machine. The `Host` header must be a name of this machine too, so that a web page in a local
/// browser cannot read the port through its own domain name (DNS rebinding).
fn check_local(peer: IpAddr, headers: &HeaderMap, uri: &Uri) -> Result<(), (StatusCode, String)> {
    if !peer.to_canonical().is_loopback() {
        let why = format!(
            "other machines can only request /livez and /readyz: set {ADMIN_REMOTE_ACCESS}=all to change that"
        );
        return Err((StatusCode::FORBIDDEN, why));
    }
    match host(headers, uri) {
        Some(host) if is_loopback_host(&host) => Ok(()),
        Some(_) => {
            let why = "the Host header must be localhost or a loopback address".to_owned();
            Err((StatusCode::FORBIDDEN, why))
        }
        None => {
            Err((StatusCode::BAD_REQUEST, "exactly one valid Host header is required".to_owned()))
        }
    }
}

/// The host of the request without the port, if it is unambiguous.
fn host(headers: &HeaderMap, uri: &Uri) -> Option<String> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let (host, None) = (hosts.next()?, hosts.next()) else { return None };
    let host: Authority = host.to_str().ok()?.parse().ok()?;
    // The request line can contain a full URL with a host.
    let is_one = uri.authority().is_none_or(|other| other.host() == host.host());
    is_one.then(|| host.host().to_owned())
}

pub(super) fn ip_literal(host: &str) -> Option<IpAddr> {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host).parse().ok()
}

pub(super) fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || ip_literal(host).is_some_and(|address| address.is_loopback())
}

async fn not_found() -> Response {
    plain_text(
        StatusCode::NOT_FOUND,
        "not found: use /livez, /readyz, /metrics, /v1/stages or /v1/shards",
    )
}

async fn livez(State(broker): State<Arc<AdminState>>) -> Response {
    let health = Health::current(&broker);
    probe_response(health.is_live(), &health)
}

async fn readyz(State(broker): State<Arc<AdminState>>, uri: Uri) -> Response {
    let mut health = Health::current(&broker);
    if health.is_ready()
        && has_parameter(&uri, IN_SYNC)
        && let Some(running) = broker.running.get()
    {
        match broker.queue.image(running).await {
            Ok(image) => match lagging_replicas(&image, broker.config.node_id) {
                0 => {}
                lagging_replicas => health = Health::CatchingUp { lagging_replicas },
            },
            Err(silent) => return plain_text(StatusCode::SERVICE_UNAVAILABLE, &silent.to_string()),
        }
    }
    probe_response(health.is_ready(), &health)
}

fn has_parameter(uri: &Uri, parameter: &str) -> bool {
    uri.query().is_some_and(|query| query.split('&').any(|part| part == parameter))
}

async fn deprecated_probe(State(broker): State<Arc<AdminState>>) -> Response {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| tracing::warn!("{}", deprecated::warning(HEALTH_ROUTE)));
    let health = Health::current(&broker);
    if health.is_serving() && !health.is_ready() {
        // Every body with the status 200 starts with "ok".
        return plain_text(StatusCode::OK, &format!("ok, but {}", health.message()));
    }
    probe_response(health.is_serving(), &health)
}

fn probe_response(is_good: bool, health: &Health) -> Response {
    let status = if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    plain_text(status, &health.message())
}

fn metrics_response(page: Result<String, ShardUnresponsive>) -> Response {
    match page {
        Ok(text) => ([(header::CONTENT_TYPE, PROMETHEUS_TEXT)], text).into_response(),
        Err(silent) => plain_text(StatusCode::SERVICE_UNAVAILABLE, &silent.to_string()),
    }
}

async fn metrics(
    State(broker): State<Arc<AdminState>>,
    Extension(page): Extension<SharedPage>,
    uri: Uri,
) -> Response {
    let mut page = page.lock().await;
    if has_parameter(&uri, ONLY_JMX) {
        let mut out = Exposition::default();
        put_process(&mut out);
        return metrics_response(page.scrape(&broker, out).await);
    }
    let mut complete = |reports: &[ShardReport], own: Exposition| {
        if has_parameter(&uri, ONLY_OWN) {
            own.finish()
        } else {
            page.render(&broker, reports, own)
        }
    };
    if broker.controller.get().is_some() && broker.running.get().is_none() {
        return metrics_response(Ok(complete(&[], controller_exposition(&broker))));
    }
    let groups_max = broker.config.millrace.metrics_partitions_max;
    let content = ReportContent::Inventory { groups_max };
    let (running, reports) = match shard_reports(&broker, content).await {
        Ok(reports) => reports,
        Err(refusal) => return refusal,
    };
    let mut view = ClusterView::new(&reports, groups_max);
    match broker.queue.describe_unread(running, view.unread_records()).await {
        Ok(unread) => view.set_unread(&unread),
        Err(silent) => return plain_text(StatusCode::SERVICE_UNAVAILABLE, &silent.to_string()),
    }
    broker.note_truncation(view.is_truncated());
    let mut text = complete(&reports, exposition(&broker, &reports, &view));
    // Series under both names would count twice in sums over the stages, so the scraper has to choose.
    if has_parameter(&uri, DEPRECATED_STAGES) {
        for (old, new) in deprecated::aliases(Place::StageLabel) {
            text = text.replace(&format!(",stage=\"{new}\""), &format!(",stage=\"{old}\""));
        }
    }
    metrics_response(Ok(text))
}

async fn stages(State(broker): State<Arc<AdminState>>, uri: Uri) -> Response {
    if !broker.config.has_broker() {
        return plain_text(StatusCode::NOT_FOUND, "not found: only brokers have stages");
    }
    let since = match parse_since(uri.query()) {
        Ok(since) => since,
        Err(why) => return plain_text(StatusCode::BAD_REQUEST, why),
    };
    let (serving, reports) = match shard_reports(&broker, ReportContent::SlowestSince(since)).await
    {
        Ok(answer) => answer,
        Err(refusal) => return refusal,
    };
    let answer = StagesResponse::new(broker.config.node_id, &serving.cluster_id, reports);
    json(&WithDeprecated(Document::Stages, &answer))
}

async fn shards(State(broker): State<Arc<AdminState>>) -> Response {
    match broker.running.get() {
        Some(running) => json(&ShardUse::new(&running.signals.loads, monotonic())),
        None if broker.config.has_broker() => {
            plain_text(StatusCode::SERVICE_UNAVAILABLE, &Health::current(&broker).message())
        }
        None => plain_text(StatusCode::NOT_FOUND, "not found: only brokers have shards"),
    }
}

fn json(value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        // JSON requires escapes only for characters below U+0020.
        Ok(json) => {
            ([(header::CONTENT_TYPE, JSON)], escape_utf16(&json).into_owned()).into_response()
        }
        Err(error) => plain_text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Collects the reports of all shards, or returns an error response.
async fn shard_reports(
    broker: &AdminState,
    content: ReportContent,
) -> Result<(&RunningBroker, Vec<ShardReport>), Response> {
    let unavailable = |why: &str| plain_text(StatusCode::SERVICE_UNAVAILABLE, why);
    let serving =
        broker.running.get().ok_or_else(|| unavailable(&Health::current(broker).message()))?;
    let reports = broker.queue.collect_reports(serving, content).await;
    let reports = reports.map_err(|silent: ShardUnresponsive| unavailable(&silent.to_string()))?;
    Ok((serving, reports))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_hosts_are_recognized() {
        for host in ["localhost", "LocalHost", "127.0.0.1", "127.9.9.9", "[::1]"] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in ["", "example.org", "localhost.example.org", "10.0.0.1", "[::2]", "127.0.0.1.x"]
        {
            assert!(!is_loopback_host(host), "{host}");
        }
    }

    #[test]
    fn only_local_requests_are_allowed() {
        let status = |peer: &str, host: &'static str| {
            let mut headers = HeaderMap::new();
            headers.append(header::HOST, axum::http::HeaderValue::from_static(host));
            let checked =
                check_local(peer.parse().unwrap(), &headers, &"/metrics".parse().unwrap());
            checked.map_err(|(status, _)| status.as_u16())
        };
        assert_eq!(status("127.0.0.1", "localhost:9644"), Ok(()));
        assert_eq!(status("::ffff:127.0.0.1", "127.0.0.1"), Ok(()));
        assert_eq!(status("127.0.0.1", "evil.example"), Err(403));
        assert_eq!(status("10.0.0.5", "localhost"), Err(403));
        assert_eq!(status("127.0.0.1", "not a host"), Err(400));
    }

    #[test]
    fn the_host_is_that_of_one_header() {
        let get = |hosts: &[&'static str], uri: &str| {
            let mut headers = HeaderMap::new();
            for host in hosts {
                headers.append(header::HOST, axum::http::HeaderValue::from_static(host));
            }
            host(&headers, &uri.parse().unwrap())
        };
        assert_eq!(get(&["localhost:9644"], "/metrics").as_deref(), Some("localhost"));
        assert_eq!(get(&["[::1]:9644"], "/metrics").as_deref(), Some("[::1]"));
        assert_eq!(get(&["a", "b"], "/"), None);
        assert_eq!(get(&[], "/"), None);
        assert_eq!(get(&["not a host"], "/"), None);
        assert_eq!(get(&["localhost"], "http://evil.example/metrics"), None);
    }
}
