//! The files of the page. They are built from `web/`, and stored and sent with gzip, which every browser accepts.

use bytes::Bytes;

use crate::http::{PAGE_PATH, Request, Response};

macro_rules! asset {
    ($name:literal, $content_type:literal) => {
        ($name, $content_type, include_bytes!(concat!("../assets/", $name, ".gz")))
    };
}

static ASSETS: &[(&str, &str, &[u8])] = &[
    asset!("index.html", "text/html; charset=utf-8"),
    asset!("console.js", "text/javascript; charset=utf-8"),
    asset!("console.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("inter.woff2", "font/woff2"),
    asset!("licenses.txt", "text/plain; charset=utf-8"),
];

/// Paths outside of `assets/` are those of the page's own router.
pub(crate) fn respond(request: &Request) -> Response {
    let name = request.path.strip_prefix(PAGE_PATH).and_then(|path| path.strip_prefix("assets/"));
    let name = name.unwrap_or("index.html");
    let Some(&(_, content_type, gzip)) = ASSETS.iter().find(|asset| asset.0 == name) else {
        let message = "The console has no such file.";
        return Response::refusal(&request.path, 404, "not_found", message, "Reload the page.");
    };
    // A gzip file ends with the checksum and the size of its content.
    let tag = format!("\"{:x}\"", gzip.last_chunk().copied().map_or(0, u64::from_be_bytes));
    let response = if request.header("if-none-match").is_some_and(|tags| tags.contains(&tag)) {
        Response::new(304, content_type, Bytes::new())
    } else {
        Response::new(200, content_type, Bytes::from_static(gzip)).with("content-encoding", "gzip")
    };
    response.with("etag", &tag).with("cache-control", "no-cache")
}
