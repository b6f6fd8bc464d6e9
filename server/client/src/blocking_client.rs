//! A blocking connection to one broker, with timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader};
use millrace_protocol::ApiKey;
use millrace_protocol::frame::{FrameError, SIZE_BYTES, frame_size, request_frame};
use millrace_protocol::header::get_response_header;
use millrace_protocol::messages::{ApiVersionsRequest, Request};
use millrace_security::sasl::client::LoginError;

use crate::connection_settings::ConnectionSettings;
use crate::request_error::{RequestError, check_error_code};
use crate::sasl_session::SaslSession;
use crate::stream::Stream;

/// Less than the size that the first bytes of TLS or of a text protocol would mean.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// How often to check for an interrupt while waiting for a response.
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// After an interrupt, the requests that clean up still get this much time.
pub(crate) const INTERRUPT_GRACE: Duration = Duration::from_secs(1);

/// The oldest and the newest version that a broker supports, by API key.
pub type ApiVersions = BTreeMap<i16, (i16, i16)>;

/// A connection to a broker.
pub struct BlockingClient {
    address: String,
    /// `None` for a client inside a broker.
    stream: Option<Stream>,
    sasl: Option<SaslSession>,
    /// Responses that arrived during a re-authentication, or without a socket.
    early_responses: VecDeque<Bytes>,
    settings: ConnectionSettings,
    api_versions: Option<ApiVersions>,
    /// Correlation ids of the last request and the last response.
    last_sent_id: i32,
    last_received_id: i32,
}

/// The newest version that the client sends. Later ones identify topics by id, have a list of groups, or are for brokers.
pub(crate) fn version_limit(api: ApiKey) -> i16 {
    match api {
        ApiKey::Produce | ApiKey::Fetch | ApiKey::Metadata => 12,
        ApiKey::OffsetCommit => 9,
        ApiKey::ListOffsets | ApiKey::OffsetFetch => 7,
        ApiKey::DeleteTopics | ApiKey::TxnOffsetCommit => 5,
        ApiKey::FindCoordinator | ApiKey::AddPartitionsToTxn => 3,
        _ => api.spec().max,
    }
}

impl BlockingClient {
    /// Connects to `address`, which is `host:port`, and authenticates.
    pub fn connect(address: &str, settings: &ConnectionSettings) -> Result<Self, RequestError> {
        let result = Self::connect_once(address, settings);
        if let Err(RequestError::Authentication { .. }) = &result
            && let Some(login) = settings.security.login.as_ref().and_then(|it| it.as_java_reads())
        {
            let mut settings = settings.clone();
            settings.security.login = Some(login);
            return Self::connect_once(address, &settings);
        }
        result
    }

    fn connect_once(address: &str, settings: &ConnectionSettings) -> Result<Self, RequestError> {
        let has_socket = settings.security.in_process.is_none();
        let mut client = Self {
            address: address.into(),
            stream: has_socket.then(|| settings.open_stream(address)).transpose()?,
            sasl: None,
            early_responses: VecDeque::new(),
            settings: settings.clone(),
            api_versions: None,
            last_sent_id: 0,
            last_received_id: 0,
        };
        client.set_timeout(settings.timeout)?;
        if let Some(login) = &settings.security.login {
            let version = client.version(ApiKey::SaslAuthenticate)?;
            client.sasl = Some(SaslSession::new(
                login.clone(),
                address.into(),
                settings.client_id.clone(),
                version,
            ));
            client.authenticate_if_due()?;
        }
        Ok(client)
    }

    fn authenticate_if_due(&mut self) -> Result<(), RequestError> {
        let Some(mut session) = self.sasl.take() else { return Ok(()) };
        let result = self.exchange_tokens(&mut session);
        self.sasl = Some(session);
        result
    }

    fn exchange_tokens(&mut self, session: &mut SaslSession) -> Result<(), RequestError> {
        let api = ApiKey::SaslAuthenticate.spec().name;
        let mut next = session.begin_if_due();
        while let Some(frame) = next.map_err(|error| self.login_error(error))? {
            self.write_frame(api, &frame)?;
            let mut response = self.next_response(api)?;
            while !session.expects(&response) {
                let in_flight = self.last_sent_id.wrapping_sub(self.last_received_id);
                if self.early_responses.len() >= in_flight.unsigned_abs() as usize {
                    let address = self.address.clone();
                    return Err(RequestError::CorrelationMismatch { address, api });
                }
                self.early_responses.push_back(response);
                response = self.next_response(api)?;
            }
            next = session.advance(&response);
        }
        Ok(())
    }

    fn login_error(&self, error: LoginError) -> RequestError {
        RequestError::Authentication { address: self.address.clone(), reason: error.0 }
    }

    fn write_frame(&mut self, api: &'static str, frame: &[u8]) -> Result<(), RequestError> {
        if let Some(brokers) = &self.settings.security.in_process {
            let frame = Bytes::copy_from_slice(&frame[SIZE_BYTES..]);
            let response = brokers.exchange(&self.address, api, frame, self.settings.timeout)?;
            self.early_responses.extend((!response.is_empty()).then_some(response));
            return Ok(());
        }
        let written = self.stream().and_then(|it| it.write_all(frame).and_then(|()| it.flush()));
        written.map_err(|source| self.io_error(api, source))
    }

    fn stream(&mut self) -> io::Result<&mut Stream> {
        self.stream.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn next_response(&mut self, api: &'static str) -> Result<Bytes, RequestError> {
        let frame = self.wait_for_response().and_then(|()| self.read_frame());
        frame.map(Bytes::from).map_err(|source| self.io_error(api, source))
    }

    /// Changes the timeout of the next requests.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) -> Result<(), RequestError> {
        self.settings.timeout = timeout.max(Duration::from_millis(1));
        let Some(stream) = &self.stream else { return Ok(()) };
        let (socket, timeout) = (stream.socket(), Some(self.settings.timeout));
        let set = socket.set_read_timeout(timeout).and(socket.set_write_timeout(timeout));
        set.map_err(|source| RequestError::Connect { address: self.address.clone(), source })
    }

    /// Connects to the first reachable address of a comma-separated list.
    pub fn connect_any(
        bootstrap: &str,
        settings: &ConnectionSettings,
    ) -> Result<Self, RequestError> {
        let mut last = None;
        for address in bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            match Self::connect(address, settings) {
                Ok(client) => return Ok(client),
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| RequestError::Connect {
            address: bootstrap.into(),
            source: io::Error::other("the list of addresses is empty"),
        }))
    }

    /// The address as it was given.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The versions that the broker supports. They are requested once.
    pub fn api_versions(&mut self) -> Result<&ApiVersions, RequestError> {
        if self.api_versions.is_none() {
            let response = self.send_and_receive(0, &ApiVersionsRequest::default())?;
            check_error_code("ApiVersions", response.error_code, None)?;
            let apis = response.api_keys.iter();
            self.api_versions =
                Some(apis.map(|api| (api.api_key, (api.min_version, api.max_version))).collect());
        }
        Ok(self.api_versions.get_or_insert_default())
    }

    /// The newest version of an API that both sides support.
    pub(crate) fn version(&mut self, api: ApiKey) -> Result<i16, RequestError> {
        match self.api_versions()?.get(&api.code()) {
            Some(&(min, max)) if min <= version_limit(api) && max >= api.spec().min => {
                Ok(max.min(version_limit(api)))
            }
            _ => Err(RequestError::Unsupported { address: self.address.clone(), api }),
        }
    }

    /// Sends a request in the newest version that both sides support, and waits for the response.
    pub fn request<R: Request>(&mut self, request: &R) -> Result<R::Response, RequestError> {
        let version = self.version(R::API)?;
        self.send_and_receive(version, request)
    }

    /// Sends a request in the given version, and waits for the response.
    pub fn send_and_receive<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.send(version, request)?;
        self.receive::<R>(version)
    }

    /// Sends a request without waiting for the response. Several requests may be in flight; `receive` returns their
    /// responses in order.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), RequestError> {
        let api = R::API.spec().name;
        self.authenticate_if_due()?;
        let id = self.last_sent_id.wrapping_add(1);
        let frame = request_frame(request, version, id, Some(&self.settings.client_id))
            .map_err(|source| RequestError::Encode { api, source })?
            .into_bytes();
        self.write_frame(api, &frame)?;
        self.last_sent_id = id;
        Ok(())
    }

    /// Declares that the broker does not answer the oldest request in flight: a Produce request with `acks=0`.
    pub(crate) fn skip_response(&mut self) {
        self.last_received_id = self.last_received_id.wrapping_add(1);
    }

    /// Whether a connection without requests in flight can be used again. Brokers close idle connections.
    pub(crate) fn is_open(&mut self) -> bool {
        let Some(stream) = &mut self.stream else { return self.early_responses.is_empty() };
        let peeked = stream.socket().set_nonblocking(true).and_then(|()| stream.peek());
        stream.socket().set_nonblocking(false).is_ok()
            && !self.sasl.as_ref().is_some_and(SaslSession::is_authenticating)
            && peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Waits for the response to the oldest request in flight, which must be an `R` of this version.
    pub fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, RequestError> {
        let api = R::API.spec().name;
        let frame = self.early_responses.pop_front().map_or_else(|| self.next_response(api), Ok)?;
        let address = &self.address;
        let malformed = |source| RequestError::Malformed { address: address.clone(), api, source };
        let mut reader = Reader::trusted(frame);
        let correlation = get_response_header(R::API, version, &mut reader).map_err(malformed)?;
        self.last_received_id = self.last_received_id.wrapping_add(1);
        if correlation != self.last_received_id {
            return Err(RequestError::CorrelationMismatch { address: self.address.clone(), api });
        }
        R::Response::decode(version, &mut reader).map_err(malformed)
    }

    /// Whether data arrives or the connection is closed within `wait`.
    pub fn wait_readable(&mut self, wait: Duration) -> bool {
        !self.early_responses.is_empty() || self.wait_for_stream(wait)
    }

    fn wait_for_stream(&mut self, wait: Duration) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        let before = stream.socket().read_timeout().ok().flatten();
        let set = stream.socket().set_read_timeout(Some(wait)).is_ok();
        let peeked = stream.peek();
        stream.socket().set_read_timeout(before).ok();
        let is_timeout = |error: &io::Error| {
            use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
            matches!(error.kind(), WouldBlock | TimedOut | Interrupted)
        };
        set && !peeked.is_err_and(|error| is_timeout(&error))
    }

    /// Returns the stream without timeouts, and the SASL session that the caller has to renew. No request may be in flight.
    pub fn into_parts(self) -> io::Result<(Stream, Option<SaslSession>)> {
        let stream = self.stream.ok_or(io::ErrorKind::NotConnected)?;
        stream.socket().set_read_timeout(None)?;
        stream.socket().set_write_timeout(None)?;
        Ok((stream, self.sasl))
    }

    /// Waits for the first byte of a response. Gives up soon after an interrupt.
    fn wait_for_response(&mut self) -> io::Result<()> {
        let timeout = self.stream()?.socket().read_timeout()?.unwrap_or(Duration::MAX);
        let (mut waited, mut since_interrupt) = (Duration::ZERO, Duration::ZERO);
        while !self.wait_for_stream(INTERRUPT_POLL_INTERVAL) {
            waited += INTERRUPT_POLL_INTERVAL;
            if (self.settings.is_interrupted)() {
                since_interrupt += INTERRUPT_POLL_INTERVAL;
            }
            if since_interrupt >= INTERRUPT_GRACE {
                return Err(io::Error::other("interrupted while waiting for the response"));
            }
            if waited >= timeout {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }

    fn read_frame(&mut self) -> io::Result<Vec<u8>> {
        let mut prefix = [0; 4];
        self.stream()?.read_exact(&mut prefix)?;
        let length =
            frame_size(prefix, RESPONSE_BYTES_MAX).map_err(|error| not_kafka(prefix, error))?;
        let mut frame = Vec::new();
        self.stream()?.take(length as u64).read_to_end(&mut frame)?;
        if frame.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(frame)
    }

    fn io_error(&self, api: &'static str, source: io::Error) -> RequestError {
        if let Some(error) = RequestError::from_tls(&self.address, &source) {
            return error;
        }
        RequestError::Io {
            address: self.address.clone(),
            api,
            source: explain_io_error(source, self.settings.timeout),
        }
    }
}

/// Recognizes other protocols by the first bytes of a response.
fn not_kafka(prefix: [u8; 4], error: FrameError) -> io::Error {
    let protocol = match prefix {
        [0x15 | 0x16, 3, _, _] => {
            "TLS (set security.protocol in the file of --command-config)".to_owned()
        }
        _ if prefix.iter().all(u8::is_ascii_graphic) => {
            format!("an unknown protocol that starts with `{}`", String::from_utf8_lossy(&prefix))
        }
        _ => return io::Error::other(error),
    };
    io::Error::other(format!("not a Kafka listener: it uses {protocol}"))
}

pub(crate) fn explain_io_error(error: io::Error, wait: Duration) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::new(
            error.kind(),
            "the broker closed the connection (is this a Kafka listener, and does security.protocol match it?)",
        ),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            let text = format!("no response within {} s", wait.as_secs_f64());
            io::Error::new(io::ErrorKind::TimedOut, text)
        }
        _ => error,
    }
}
