//! Envelope, API key 58. Version 0, flexible. Brokers send it to the controller.

use bytes::Bytes;
use millrace_formats::message;

message! {
    /// Forwards a client's request to the controller (KIP-590).
    pub struct EnvelopeRequest(0..=0, flexible 0..) {
        /// The header and body of the client's request.
        request_data: Bytes,
        /// The authenticated client.
        request_principal: Option<Bytes> [.., null ..],
        /// The client's IP address: 4 or 16 bytes.
        client_host_address: Bytes,
    }

    /// The response to the client's request, or why the controller did not process it.
    pub struct EnvelopeResponse(0..=0, flexible 0..) {
        /// The header and body of the response.
        response_data: Option<Bytes> [.., null ..] = None,
        error_code: i16,
    }
}
