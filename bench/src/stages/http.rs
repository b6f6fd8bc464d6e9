//! Requests to the admin port.

use std::time::Duration;

use ureq::Agent;

/// For connecting and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// Returns the body of `http://address/path` if the status is 200, or a description of the error.
pub fn get(address: &str, path: &str) -> Result<Vec<u8>, String> {
    request(address, path, None, TIMEOUT)
}

/// Like [`get`], but posts `json` if there is any.
pub fn request(
    address: &str,
    path: &str,
    json: Option<&str>,
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let url = format!("http://{address}{path}");
    let failed = |error| match error {
        ureq::Error::Protocol(_) => format!(
            "{url}: not an HTTP response (if the port uses TLS, the times of the stages cannot be read)"
        ),
        ureq::Error::Io(error) => format!("{url}: {error}"),
        error => format!("{url}: {error}"),
    };
    let config = Agent::config_builder()
        .timeout_connect(Some(timeout))
        .timeout_per_read(Some(timeout))
        .timeout_per_write(Some(timeout))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .build();
    let response = match json {
        Some(json) => config.new_agent().post(&url).content_type("application/json").send(json),
        None => config.new_agent().get(&url).call(),
    };
    let mut response = response.map_err(failed)?;
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    let body = body.map_err(failed)?;
    match response.status().as_u16() {
        200 => Ok(body),
        status => {
            let text: String = String::from_utf8_lossy(&body).trim().chars().take(200).collect();
            Err(format!("{url}: {status} {text}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Calls a server that sends `response`. An error is returned without its URL.
    fn get_from_server(response: &[u8]) -> Result<Vec<u8>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = BufReader::new(&stream).lines().map(Result::unwrap);
                assert!(request.any(|line| line.is_empty()));
                stream.write_all(response).unwrap();
            });
            get(&address, "/path")
        });
        let url = format!("http://{address}/path: ");
        result.map_err(|error| error.strip_prefix(&url).unwrap().to_owned())
    }

    #[test]
    fn only_status_200_yields_the_body() {
        let body = get_from_server(b"HTTP/1.0 200 OK\r\nA: b\r\n\r\n{}\r\n\r\n");
        assert_eq!(body, Ok(b"{}\r\n\r\n".to_vec()));
        let refused = get_from_server(b"HTTP/1.1 503 Busy\r\n\r\nshard 1 does not respond\n");
        assert_eq!(refused, Err("503 shard 1 does not respond".into()));
        let login = get_from_server(b"HTTP/1.0 401 Unauthorized\r\n\r\nthis needs a password\n");
        assert_eq!(login, Err("401 this needs a password".into()));
    }

    #[test]
    fn other_protocols_and_truncated_responses_are_errors() {
        let tls_alert = b"\x15\x03\x03\0\x02\x02\x32";
        for other in [&tls_alert[..], b"\0\0\0\x10", b"KAFKA 200\r\n\r\n"] {
            let error = get_from_server(other).unwrap_err();
            assert!(
                error.contains("not an HTTP response") && error.contains("uses TLS"),
                "{error}"
            );
        }
        for truncated in [&b""[..], b"HTTP/1.0 200 OK\r\n"] {
            assert!(get_from_server(truncated).is_err());
        }
    }
}
