//! HTTP for `object_store`, with limits of time and size. It follows neither redirects nor proxies.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::RETRY_AFTER;
use hyper::{Method, Response, StatusCode};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{Sleep, sleep, timeout};

use super::explain::causes;
use super::listing::without_unusable_keys;
use super::worker::{COMPLETION_TIME, transfer_time};
use crate::StoreConfig;

/// Long enough for one lost packet, and short enough that all attempts end within the check at the start, which then has a cause.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// How long a server may be silent. A body that keeps arriving has only the limit of the whole request.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Google Cloud Storage and R2 allow one write to an object in each second, and the library's retries end sooner.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// All retries of a request have 20 seconds.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);
/// S3 closes idle connections after about 20 seconds.
const IDLE_TIME: Duration = Duration::from_secs(15);
/// For listings, tokens and errors, which the library reads as a whole.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Per connection.
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// Marks a request whose caller limits the size of a successful response.
#[derive(Clone)]
pub(super) struct Download;

#[derive(Clone, Debug)]
pub(super) struct Http {
    client: Client<HttpsConnector<TcpConnector>, HttpRequestBody>,
    configured_limit: Option<Duration>,
}

/// It has no size hint, because the library would allocate whatever a server announces.
struct LimitedBody {
    body: Incoming,
    bytes_left: usize,
    silence_max: Duration,
    silence: Option<Pin<Box<Sleep>>>,
}

impl Http {
    pub(super) fn new(config: &StoreConfig) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIME));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME)
            .http1_max_buf_size(BUFFER_BYTES_MAX)
            .build(HttpsConnector::from((tcp, tls)));
        let limit = config.values.number("storage.s3.api.call.attempt.timeout");
        Ok(Self { client, configured_limit: limit.map(Duration::from_millis) })
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let authority = request.uri().authority().map_or("", |authority| authority.as_str());
        let host = authority.rsplit('@').next().unwrap_or_default().to_owned();
        let is_download = request.extensions().get::<Download>().is_some();
        let sending = transfer_time(request.body().content_length() as u64);
        let (is_listing, is_write) = (is_listing(&request), !request.method().is_safe());
        let silence_max = silence_max(&request);
        let limit = self.configured_limit.unwrap_or(silence_max + sending);
        let response = timeout(limit, self.client.request(request))
            .await
            .map_err(|_| failure(format!("{host} did not answer within {limit:?}")))?
            .map_err(|error| failure(format!("cannot reach {host}: {}", root_cause(&error))))?;
        if let Some(pause) = pause_after(&response, is_write) {
            sleep(pause).await;
        }
        let (is_success, (head, body)) = (response.status().is_success(), response.into_parts());
        let mut body = HttpResponseBody::new(LimitedBody {
            body,
            bytes_left: if is_download && is_success { usize::MAX } else { DOCUMENT_BYTES_MAX },
            silence_max: self.configured_limit.unwrap_or(silence_max),
            silence: None,
        });
        if is_listing && is_success {
            body = without_unusable_keys(&body.bytes().await?).into();
        }
        Ok(Response::from_parts(head, body))
    }
}

fn has_parameter(request: &HttpRequest, start: &str) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|it| it.starts_with(start))
}

fn is_listing(request: &HttpRequest) -> bool {
    has_parameter(request, "list-type=") || has_parameter(request, "comp=list")
}

pub(super) fn silence_max(request: &HttpRequest) -> Duration {
    let is_completion = has_parameter(request, "comp=blocklist")
        || (request.method() == Method::POST && has_parameter(request, "uploadId="));
    if is_completion { COMPLETION_TIME } else { SILENCE_MAX }
}

/// How long the library must not see a response that throttles, because it would retry at once.
fn pause_after(response: &Response<Incoming>, is_write: bool) -> Option<Duration> {
    let is_too_many = response.status() == StatusCode::TOO_MANY_REQUESTS;
    let seconds = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
    let asked =
        seconds.filter(|_| is_too_many || response.status() == StatusCode::SERVICE_UNAVAILABLE);
    let asked = asked.map(|seconds| Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
    asked.max((is_too_many && is_write).then_some(WRITE_PAUSE))
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let Self { body, bytes_left, silence_max, silence } = self.get_mut();
        let Poll::Ready(frame) = Pin::new(body).poll_frame(context) else {
            ready!(
                silence.get_or_insert_with(|| Box::pin(sleep(*silence_max))).as_mut().poll(context)
            );
            return Poll::Ready(Some(Err(failure(format!(
                "the response stalled for {silence_max:?}"
            )))));
        };
        *silence = None;
        Poll::Ready(frame.map(|frame| {
            let frame = frame.map_err(|error| failure(root_cause(&error)))?;
            let left = bytes_left.checked_sub(frame.data_ref().map_or(0, Bytes::len));
            *bytes_left = left.ok_or_else(|| failure("the response is too large".to_owned()))?;
            Ok(frame)
        }))
    }
}

/// The library retries this kind for every request. That is safe, because a conditional write recognizes its own result.
fn failure(message: String) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Request, message.into())
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}
