//! A minimal HTTP client for the admin port.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// For connecting and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// Returns the body of `http://address/path`, or a description of the error.
pub fn get(address: &str, path: &str) -> Result<Vec<u8>, String> {
    let url = format!("http://{address}{path}");
    let failed = |error: std::io::Error| format!("{url}: {error}");
    let found = address.to_socket_addrs().map_err(failed)?.next();
    let found = found.ok_or_else(|| format!("{url}: cannot be resolved"))?;
    let mut stream = TcpStream::connect_timeout(&found, TIMEOUT).map_err(failed)?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(failed)?;
    stream.set_write_timeout(Some(TIMEOUT)).map_err(failed)?;
    // With HTTP/1.0 the response is not chunked and ends when the connection is closed.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(failed)?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).map_err(failed)?;
    parse_response(&response).map_err(|problem| format!("{url}: {problem}"))
}

/// Returns the body if the status is 200.
fn parse_response(response: &[u8]) -> Result<Vec<u8>, String> {
    const END: &[u8] = b"\r\n\r\n";
    // An alert record of TLS.
    if response.starts_with(&[21, 3]) {
        return Err("the port uses TLS, so the times of the stages cannot be read".into());
    }
    let at = response.windows(END.len()).position(|window| window == END);
    let (head, body) =
        at.map(|at| response.split_at(at + END.len())).ok_or("not an HTTP response")?;
    let head = String::from_utf8_lossy(head);
    let mut words = head.lines().next().unwrap_or_default().splitn(3, ' ');
    match (words.next(), words.next()) {
        (Some(version), Some("200")) if version.starts_with("HTTP/1.") => Ok(body.to_vec()),
        (Some(version), Some(status)) if version.starts_with("HTTP/1.") => {
            let text = String::from_utf8_lossy(body);
            Err(format!("{status} {}", text.trim().chars().take(200).collect::<String>()))
        }
        _ => Err("not an HTTP response".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_parsed() {
        assert_eq!(
            parse_response(b"HTTP/1.0 200 OK\r\nA: b\r\n\r\n{}\r\n\r\n"),
            Ok(b"{}\r\n\r\n".to_vec())
        );
        let refused = parse_response(b"HTTP/1.1 503 Busy\r\n\r\nshard 1 does not respond\n");
        assert_eq!(refused, Err("503 shard 1 does not respond".into()));
        let login = parse_response(b"HTTP/1.0 401 Unauthorized\r\n\r\nthis needs a password\n");
        assert_eq!(login, Err("401 this needs a password".into()));
        assert!(parse_response(b"\x15\x03\x03\0\x02\x02\x32").unwrap_err().contains("uses TLS"));
        for garbage in [&b""[..], b"\0\0\0\x10", b"HTTP/1.0 200 OK\r\n", b"KAFKA 200\r\n\r\n"] {
            assert_eq!(parse_response(garbage), Err("not an HTTP response".into()));
        }
    }
}
