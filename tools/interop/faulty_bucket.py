"""A small S3 server in memory that is slow, throttles, denies, or ignores conditional writes. It has no multipart uploads."""

import hashlib
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

import object_store

DENIED = b"<Error><Code>AccessDenied</Code></Error>"


class Bucket(ThreadingHTTPServer):
    """Serves on loopback until the process ends. Delays and throttling affect only the downloads of segments."""

    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.settings = object_store.bucket_at(f"http://127.0.0.1:{self.server_port}") | object_store.KEYS
        self.objects: dict[str, bytes] = {}
        self.delay_seconds, self.is_throttling, self.has_conditions = 0.0, False, True
        self.denies_downloads = self.denies_deletions = self.denies_checkpoints = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """Brokers are killed in the middle of their requests."""


def _tag(content: bytes) -> str:
    return hashlib.sha256(content[:4096]).hexdigest()


class _Handler(BaseHTTPRequestHandler):
    server: Bucket

    def key(self) -> str:
        return unquote(urlsplit(self.path).path)[len(object_store.BUCKET) + 2:]

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def answer(self, status, body=b"", headers=None):
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), "Last-Modified": self.date_time_string(), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def listing(self) -> bytes:
        query = dict(parse_qsl(urlsplit(self.path).query))
        entries = [f"<Contents><Key>{key}</Key><Size>{len(content)}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                   for key, content in sorted(self.server.objects.items())
                   if key.startswith(query.get("prefix", "")) and key > query.get("start-after", "")]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()

    def do_GET(self):
        is_segment, content = self.key().endswith((".log", ".indexes")), self.server.objects.get(self.key())
        began = time.monotonic()
        while is_segment and time.monotonic() < began + self.server.delay_seconds:
            time.sleep(0.02)
        if not self.key():
            self.answer(200, self.listing())
        elif is_segment and self.server.is_throttling:
            self.answer(503, b"<Error><Code>SlowDown</Code></Error>")
        elif self.key().endswith(".log") and self.server.denies_downloads:
            self.answer(403, DENIED)
        elif content is None:
            self.answer(404)
        elif "Range" in self.headers:
            first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
            self.answer(206, content[first:last + 1], {"ETag": _tag(content), "Content-Range": f"bytes {first}-{last}/{len(content)}"})
        else:
            self.answer(200, content, {"ETag": _tag(content)})

    def do_PUT(self):
        content, old = self.body(), self.server.objects.get(self.key())
        conflicts = old is not None and ("If-None-Match" in self.headers or self.headers["If-Match"] not in (None, _tag(old)))
        if self.key().endswith(".checkpoint") and self.server.denies_checkpoints:
            self.answer(403, DENIED)
        elif conflicts and self.server.has_conditions:
            self.answer(412)
        else:
            self.server.objects[self.key()] = content
            self.answer(200, headers={"ETag": _tag(content)})

    def do_POST(self):
        keys = re.findall("<Key>(.*?)</Key>", self.body().decode())
        if self.server.denies_deletions:
            self.answer(403, DENIED)
            return
        for key in keys:
            self.server.objects.pop(key, None)
        self.answer(200, f"<DeleteResult>{''.join(f'<Deleted><Key>{key}</Key></Deleted>' for key in keys)}</DeleteResult>".encode())

    def log_message(self, format, *arguments):
        pass
