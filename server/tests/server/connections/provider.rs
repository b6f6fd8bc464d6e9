//! An identity provider for tests: it signs tokens, and answers HTTP requests on a port of its own.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace::tls::TlsSettings;
use serde_json::{Value, json};

/// The start of 2100, in seconds.
pub const FAR_FUTURE: i64 = 4_102_444_800;

pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Valid claims of the user alice, with some replaced. Null removes one.
pub fn claims(changes: &Value) -> Value {
    let mut claims =
        json!({"sub": "alice", "aud": "kafka", "iss": "idp", "iat": 1, "exp": FAR_FUTURE});
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    claims
}

pub struct Signer(&'static str, EcdsaKeyPair);

impl Signer {
    pub fn new(id: &'static str) -> Self {
        Self(id, EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    pub fn key(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": encode(x), "y": encode(y)})
    }

    pub fn key_set(&self) -> String {
        json!({"keys": [self.key()]}).to_string()
    }

    pub fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let signature = self.1.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", encode(signature))
    }

    pub fn token(&self, changes: &Value) -> String {
        self.sign(&json!({"alg": "ES256", "kid": self.0}), &claims(changes))
    }
}

/// Writes a file in one step, and returns its path.
pub fn write_file(name: &str, content: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(path.with_extension("new"), content).unwrap();
    std::fs::rename(path.with_extension("new"), &path).unwrap();
    path.display().to_string()
}

/// A certificate for 127.0.0.1 that is its own issuer, and its key, as PEM.
pub fn certificate() -> (String, String) {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    (issued.cert.pem(), issued.signing_key.serialize_pem())
}

pub fn tls_stores(settings: &[(&str, &str)]) -> millrace::tls::Stores {
    let get = |name: &str| settings.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    TlsSettings::read(&get).unwrap().load().unwrap()
}

pub fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Answers with what the file `name` contains at the time. Returns the address, and the requests.
pub fn serve(
    name: &str,
    response: &str,
    tls: Option<Arc<rustls::ServerConfig>>,
) -> (SocketAddr, mpsc::Receiver<String>) {
    let (path, listener) = (write_file(name, response), TcpListener::bind("127.0.0.1:0").unwrap());
    let (address, (sender, requests)) = (listener.local_addr().unwrap(), mpsc::channel());
    let serve = move || {
        for stream in listener.incoming().flatten() {
            // A client may refuse the certificate or the response.
            drop(match &tls {
                None => answer(stream, &path, &sender),
                Some(config) => {
                    let connection = rustls::ServerConnection::new(Arc::clone(config)).unwrap();
                    answer(rustls::StreamOwned::new(connection, stream), &path, &sender)
                }
            });
        }
    };
    std::thread::Builder::new().spawn(serve).unwrap();
    (address, requests)
}

fn answer(stream: impl Read + Write, path: &str, to: &mpsc::Sender<String>) -> std::io::Result<()> {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut request)? > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |text| text.parse().unwrap());
    stream.by_ref().take(length).read_to_string(&mut request)?;
    drop(to.send(request));
    stream.get_mut().write_all(&std::fs::read(path)?)?;
    stream.get_mut().flush()
}
