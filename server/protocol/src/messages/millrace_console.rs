//! MillraceConsole, API key 19001. Version 0, flexible. Kafka does not have it: millrace's brokers send it to each other for their web consoles.

use bytes::Bytes;
use millrace_formats::codec::{Records, Str};
use millrace_formats::message;

message! {
    /// Relays the request of a console's user, or asks for a report.
    pub struct MillraceConsoleRequest(0..=0, flexible 0..) {
        /// The name of the user's principal. Null asks for a report.
        principal: Option<Str> [.., null ..] = None,
        /// The name as it is written, if it has two spellings. Otherwise it is empty.
        written_name: Str,
        /// The other spelling: the name as Java reads it.
        java_name: Str,
        /// The IP address and the port of the user's browser.
        address: Str,
        /// The header and body of the user's request, or a query in an internal format.
        payload: Bytes,
    }

    /// The result, or why there is none.
    pub struct MillraceConsoleResponse(0..=0, flexible 0..) {
        error_code: i16,
        error_message: Str,
        /// How long the user has to pause because of a quota, in milliseconds.
        pause_ms: i32,
        /// The header and body of the response, or a report in an internal format.
        payload: Records,
    }
}
