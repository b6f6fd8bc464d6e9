//! Tests of the client, on a directory and on a scripted server on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, thread};

use futures_lite::future::block_on;

use super::*;
use crate::ErrorKind::{Conflict, Corrupt, Misconfigured, NotFound, Unavailable};
use crate::ObjectWriter;
use crate::config::tests::parse;

const KEYS: &str = "storage.aws.access.key.id=hidden storage.aws.secret.access.key=hidden";

struct Root(PathBuf);

impl Drop for Root {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

fn directory(name: &str) -> (StoreClient, Root) {
    let root = std::env::temp_dir().join(format!("millrace-store-{}-{name}", std::process::id()));
    fs::create_dir_all(&root).unwrap();
    let config = StoreConfig::parse(&[("storage.root".into(), root.display().to_string())].into());
    (StoreClient::start(&config.unwrap()).unwrap(), Root(root))
}

/// Starts a server that gives these responses, repeats the last one, and closes no connection. Returns the heads of its requests.
fn scripted(cloud: &str, settings: &str, responses: &[String]) -> (StoreClient, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (responses, (sender, requests)) = (responses.to_vec(), channel());
    let serve = move || {
        let mut open = Vec::new();
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let length =
                head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.read_exact(&mut vec![0; length.unwrap_or(0)]).ok();
            sender.send(head.join("\n")).ok();
            reader
                .get_mut()
                .write_all(responses[open.len().min(responses.len() - 1)].as_bytes())
                .ok();
            open.push(reader);
        }
    };
    thread::Builder::new().spawn(serve).unwrap();
    let config = parse(&format!(
        "storage.{cloud}.bucket.name=b storage.{cloud}.endpoint.url=http://{address} {settings}"
    ));
    (StoreClient::start(&config.unwrap()).unwrap(), requests)
}

fn s3(settings: &str, responses: &[String]) -> (StoreClient, Receiver<String>) {
    scripted("s3", settings, responses)
}

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: tag\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn kind<T>(request: Pending<T>) -> Option<ErrorKind> {
    block_on(request).err().map(|error| error.kind)
}

#[test]
fn objects_of_any_number_of_parts_are_read_back_exactly() {
    let (store, _root) = directory("parts");
    for size in [0, 1, 10, 11, 20, 35] {
        let content: Bytes = (0..size as u8).collect();
        let mut writer = ObjectWriter::new(&store, "a/b".to_owned(), 10);
        for piece in content.chunks(13) {
            block_on(writer.write(content.slice_ref(piece))).unwrap();
        }
        block_on(writer.finish()).unwrap();
        assert_eq!(block_on(store.get("a/b", size)).unwrap().bytes, content);
        assert_eq!(
            block_on(store.get_range("a/b", size / 2..size)).unwrap(),
            content[size as usize / 2..]
        );
        assert_eq!(kind(store.get_range("a/b", 0..size + 1)), Some(Corrupt));
    }
    assert_eq!(kind(store.get("a/b", 34)), Some(Corrupt));
    assert_eq!(kind(store.get("a/c", 1)), Some(NotFound));
    assert_eq!(kind(store.get("a/../a/b", 35)), Some(Corrupt));
}

#[test]
fn listings_are_ordered_and_deletions_leave_nothing() {
    let (store, root) = directory("listing");
    block_on(store.check()).unwrap();
    let keys = ["a-b/1", "a.x", "a/1/x", "a/10/x", "a/10/y", "b"];
    for key in keys {
        block_on(store.put(key, Vec::new())).unwrap();
    }
    fs::write(root.0.join("a/1/crashed#partial"), "x").unwrap();
    let list = |folder, after, count| -> Vec<_> {
        block_on(store.list(folder, after, count)).unwrap().into_iter().map(|it| it.key).collect()
    };
    assert_eq!(list("", None, 3), keys[..3]);
    assert_eq!(list("a/", None, 9), keys[2..5]);
    for (index, key) in keys.into_iter().enumerate() {
        assert_eq!(list("", Some(key), 9), keys[index + 1..]);
    }
    let all = keys.into_iter().chain(["a/1/crashed", "missing/x"]);
    block_on(store.delete(all.map(str::to_owned).collect())).unwrap();
    fs::remove_dir(&root.0).unwrap();
    assert_eq!(kind(store.get("b", 1)), Some(Misconfigured));
    assert_eq!(kind(store.put("a/b", Vec::new())), Some(Misconfigured));
}

#[test]
fn one_of_several_conditional_writers_wins() {
    let (store, _root) = directory("race");
    let mut condition = Condition::Absent;
    for round in 0..10 {
        let writes = [0, 1, 2, 3, 4, 5]
            .map(|writer| store.put_if("a/owner", vec![round, writer].into(), condition.clone()));
        let (won, lost): (Vec<_>, Vec<_>) =
            writes.into_iter().map(block_on).partition(Result::is_ok);
        let version = block_on(store.get("a/owner", 2)).unwrap().version;
        assert_eq!(won, [Ok(version.clone())]);
        assert!(lost.into_iter().all(|it| it.unwrap_err().kind == Conflict));
        condition = Condition::Matches(version);
    }
}

#[test]
fn conditional_write_does_not_conflict_with_its_own_retry() {
    for (read_back, expected) in [
        (response(200, "mine"), None),
        (response(200, "your"), Some(Conflict)),
        (response(200, "longer"), Some(Conflict)),
        (response(503, ""), Some(Unavailable)),
    ] {
        let (store, _) = s3(KEYS, &[response(500, ""), response(412, ""), read_back]);
        assert_eq!(kind(store.put_if("owner", "mine".into(), Condition::Absent)), expected);
    }
}

#[test]
fn store_that_ignores_conditions_is_refused() {
    let bodies = ["<ListBucketResult/>", "", "0", "", "", "", "3", "<DeleteResult/>"];
    let (store, _) = s3(KEYS, &bodies.map(|body| response(200, body)));
    let error = block_on(store.check()).unwrap_err();
    assert!(error.kind == Misconfigured && error.message.contains("conditional writes"), "{error}");
}

#[test]
fn errors_have_their_class_and_code_but_no_secret() {
    for (status, code, expected) in [
        (404, "NoSuchKey", NotFound),
        (404, "NoSuchBucket", Misconfigured),
        (403, "SignatureDoesNotMatch", Misconfigured),
        (403, "InvalidObjectState", Misconfigured),
        (416, "InvalidRange", Corrupt),
        (503, "SlowDown", Unavailable),
    ] {
        let body = format!("<Error><Code>{code}</Code><Message>hidden</Message></Error>");
        let (store, _) = s3(
            &format!("{KEYS} key.prefix=hidden/ key.prefix.mask=true"),
            &[response(status, &body)],
        );
        let error = block_on(store.get_range("hidden/key", 0..1)).unwrap_err();
        assert_eq!(error.kind, expected, "{error}");
        assert!(error.message.contains(code) && !error.message.contains("hidden"), "{error}");
    }
}

#[test]
fn only_the_requested_range_is_accepted() {
    for (status, range, body, expected) in [
        (206, "2-5/9", "cdef", None),
        (206, "2-3/4", "cd", Some(Corrupt)),
        (206, "2-5/9", "cd", Some(Unavailable)),
        (206, "2-5/9", "cdefg", Some(Unavailable)),
        (206, "0-3/9", "abcd", Some(Unavailable)),
        (200, "0-3/4", "abcd", Some(Unavailable)),
    ] {
        let text = response(status, body)
            .replace("etag", &format!("content-range: bytes {range}\r\netag"));
        let (store, _) = s3(KEYS, &[text]);
        assert_eq!(kind(store.get_range("key", 2..6)), expected, "{range} {body}");
    }
}

#[test]
fn silent_servers_and_endless_bodies_fail_in_time() {
    let announcing = |status, length: u64| {
        response(status, "x").replace("length: 1", &format!("length: {length}"))
    };
    for text in [String::new(), announcing(200, 2), announcing(403, 1 << 60)] {
        let (store, _) = s3(&format!("{KEYS} storage.s3.api.call.attempt.timeout=100"), &[text]);
        let error = block_on(store.get("key", 9)).unwrap_err();
        assert!(error.kind == Unavailable && !error.message.contains("45s"), "{error}");
    }
    let (store, _) = s3(KEYS, &[announcing(200, 1 << 60)]);
    assert_eq!(kind(store.get("key", 9)), Some(Corrupt));
}

#[test]
fn failed_multipart_upload_is_aborted() {
    let started = response(200, "<Result><UploadId>7</UploadId></Result>");
    let (store, requests) = s3(KEYS, &[started, response(200, ""), response(403, "")]);
    let mut upload = block_on(store.start_upload("a%~b")).unwrap();
    block_on(upload.put_part(vec!["x".into()])).unwrap();
    assert_eq!(kind(upload.complete()), Some(Misconfigured));
    let [_, part, _, abort] =
        [(); 4].map(|()| requests.recv_timeout(Duration::from_secs(60)).unwrap());
    assert!(
        part.contains("UNSIGNED-PAYLOAD") && part.contains("x-amz-checksum-crc64nvme: "),
        "{part}"
    );
    assert!(abort.starts_with("DELETE /b/a%25~b?uploadId=7 "), "{abort}");
}

#[test]
fn only_the_completion_of_an_upload_may_be_silent_for_minutes() {
    let minutes = |(method, query): (&str, &str)| {
        let request = hyper::Request::builder().method(method).uri(format!("/b/key?{query}"));
        let body = object_store::client::HttpRequestBody::empty();
        http::silence_max(&request.body(body).unwrap()).as_secs() / 60
    };
    let completions = [("POST", "uploadId=7"), ("PUT", "comp=blocklist")];
    let others = [("PUT", "partNumber=1&uploadId=7"), ("POST", "uploads="), ("PUT", "comp=block")];
    assert_eq!((completions.map(minutes), others.map(minutes)), ([5; 2], [0; 3]));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the client waits in real time")]
fn throttled_requests_wait_as_long_as_the_store_needs() {
    let later = response(503, "").replace("etag", "retry-after: 1\r\netag");
    for throttled in [response(429, ""), later] {
        let (store, _) = s3(KEYS, &[throttled, response(200, "")]);
        let began = std::time::Instant::now();
        assert_eq!(kind(store.put("key", Vec::new())), None);
        assert!(began.elapsed() >= Duration::from_secs(1));
    }
}

#[test]
fn keys_that_are_no_paths_do_not_disturb_a_listing() {
    let keys = ["/a", "a&#34;&amp;", "a&#x1;", "a\u{2}", "a/", "a/../b", "a//b", "b ", "c"];
    let entries = keys.map(|key| {
        format!("<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
    });
    let page = |entries: &[String], end| {
        response(200, &format!("<ListBucketResult>{}{end}</ListBucketResult>", entries.concat()))
    };
    let more = "<NextContinuationToken>7</NextContinuationToken>";
    let pages = [page(&entries[..2], more), page(&entries[2..8], more), page(&entries[8..], "")];
    let (store, _) = s3(KEYS, &pages);
    let listed = block_on(store.list("", None, 9)).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.key.as_str())), ["a\"&", "c"]);
    let blobs = b"<Blobs><Blob><Name>a//b</Name></Blob><Blob><Name>c</Name></Blob></Blobs>";
    assert_eq!(listing::without_unusable_keys(blobs), "<Blobs><Blob><Name>c</Name></Blob></Blobs>");
}

#[test]
fn rotated_credentials_apply_without_a_restart() {
    let (_, root) = directory("credentials");
    let file = root.0.join("keys");
    let rotate = |id| {
        fs::write(
            &file,
            format!("rsm.config.storage.aws.access.key.id={id}\naws.secret.access.key=x"),
        )
        .unwrap()
    };
    rotate("first");
    let (store, requests) =
        s3(&format!("storage.aws.credentials.file={}", file.display()), &[response(200, "")]);
    for id in ["first", "second"] {
        rotate(id);
        block_on(store.get("key", 0)).unwrap();
        assert!(requests.recv().unwrap().contains(&format!("Credential={id}/")));
    }
}

#[test]
fn conditions_of_google_use_the_generation() {
    let headers = "x-goog-generation: 7\r\nlast-modified: Thu, 01 Jan 1970 00:00:00 GMT\r\netag";
    let token = r#"storage.gcs.credentials.json={"access_token":"hidden"}"#;
    let (store, requests) = scripted("gcs", token, &[response(200, "").replace("etag", headers)]);
    let version = block_on(store.get("owner", 0)).unwrap().version;
    block_on(store.put_if("owner", "x".into(), Condition::Matches(version))).unwrap();
    let write = requests.iter().nth(1).unwrap();
    assert!(
        write.contains("x-goog-if-generation-match: 7") && write.contains("Bearer hidden"),
        "{write}"
    );
}
