//! Limits that apply unless a setting replaces them.

/// Part of `millrace.memory.bytes` for requests in flight, unless `queued.max.request.bytes` is set.
pub const REQUEST_MEMORY_DIVISOR: u64 = 4;

/// Maximum number of connections that wait to be accepted, unless `socket.listen.backlog.size` is set. The kernel may lower it
/// (`net.core.somaxconn`).
pub const LISTEN_BACKLOG: u32 = 4096;

/// How long to wait for a connection to a controller before trying another one, unless `socket.connection.setup.timeout.ms` is set.
/// Milliseconds.
pub const CONTROLLER_CONNECT_TIMEOUT_MS: u64 = 2_000;

/// How long to wait for a response of a controller before looking for a new active controller and sending the request again, unless
/// `controller.socket.timeout.ms` is set. Milliseconds.
pub const CONTROLLER_RESPONSE_TIMEOUT_MS: u64 = 5_000;
