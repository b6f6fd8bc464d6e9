"""Stores for tiered storage: a directory, and SeaweedFS as an S3 server on loopback.

The settings always have an endpoint and keys, so that no broker asks the metadata address of a cloud.
"""

import contextlib
import hashlib
import hmac
import http.client
import json
import time
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import kafka_node
import provision
from check import expect

from target import Broker

BUCKET, REGION = "tiered", "us-east-1"
KEY_ID, SECRET = "id-of-the-test-key", "secret-of-the-test-key"
ENABLED = {"remote.log.storage.system.enable": "true"}
STORAGE = "rsm.config.storage."
KEYS = {STORAGE + "aws.access.key.id": KEY_ID, STORAGE + "aws.secret.access.key": SECRET}


def directory(path) -> dict[str, str]:
    """Creates a directory, and returns the settings of a broker that uses it as its store."""
    Path(path).mkdir(parents=True, exist_ok=True)
    return {**ENABLED, STORAGE + "root": str(path)}


def bucket_at(url: str) -> dict[str, str]:
    """The settings for an S3 server, without credentials."""
    return {**ENABLED, STORAGE + "s3.bucket.name": BUCKET, STORAGE + "s3.region": REGION, STORAGE + "s3.endpoint.url": url}


class S3(Broker):
    """SeaweedFS with one bucket. Like a broker, it can be frozen, killed and started again, which takes half a minute."""

    name = "seaweedfs"

    def __init__(self, work, name="s3"):
        super().__init__(work, name)
        others = ["master.port", "volume.port", "filer.port", *(f"{part}.port.grpc" for part in ("master", "volume", "filer", "s3"))]
        self.ports = {"s3.port": self.port, **dict(zip(others, kafka_node.free_ports(len(others)), strict=True))}

    def settings(self, prefix: str = "") -> dict[str, str]:
        """The settings of a broker that uses the bucket."""
        return {**bucket_at(f"http://{self.bootstrap}"), **KEYS, "rsm.config.key.prefix": prefix}

    def command(self):
        self.data.mkdir(exist_ok=True)
        identity = {"name": "tests", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin"]}
        (self.data / "s3.json").write_text(json.dumps({"identities": [identity]}))
        flags = {"dir": self.data, "ip": self.host, "ip.bind": self.host, "master.peers": "none", "master.telemetry": "false",
                 "master.volumeSizeLimitMB": 1024, "volume.max": 100, "s3.config": self.data / "s3.json", "s3.port.iceberg": 0,
                 **self.ports}
        return [str(provision.WEED), "-logtostderr", "server", "-filer", "-s3", *(f"-{flag}={value}" for flag, value in flags.items())]

    def wait(self):
        """Waits until the bucket accepts objects."""
        super().wait()
        deadline = time.monotonic() + self.start_seconds
        while True:
            with contextlib.suppress(OSError):
                if self.request("PUT")[0] in (200, 409) and self.request("PUT", "ready", b"x")[0] == 200:
                    # A new server accepts one object at once, and delays the next until it has run for 15 seconds.
                    self.put("ready", b"x")
                    self.delete("ready")
                    return self
            expect(time.monotonic() < deadline, f"SeaweedFS accepts no object:\n{self.log_tail()}")
            time.sleep(0.1)

    def stop(self, seconds=60):
        """Kills the server, because its clean shutdown takes many seconds, and removes the sockets that it leaves."""
        self.kill()
        for port in self.ports.values():
            for socket in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                socket.unlink()

    def keys(self, prefix: str = "") -> dict[str, int]:
        """The size of each object."""
        found, query = {}, {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.call("GET", query=query))
            found |= {each.findtext("{*}Key", ""): int(each.findtext("{*}Size", "")) for each in page.iterfind("{*}Contents")}
            if page.findtext("{*}IsTruncated") != "true":
                return found
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def get(self, key: str) -> bytes:
        return self.call("GET", key)

    def put(self, key: str, content: bytes) -> None:
        self.call("PUT", key, content)

    def delete(self, key: str) -> None:
        self.call("DELETE", key)

    def call(self, method, key="", body=b"", query=None) -> bytes:
        status, content = self.request(method, key, body, query)
        expect(status < 300, f"{method} {key}: {status} {content[:300]!r}")
        return content

    def request(self, method, key="", body=b"", query=None) -> tuple[int, bytes]:
        """Sends a request with Amazon's signature version 4. Returns the status and the body."""
        path, parameters = quote(f"/{BUCKET}/{key}".rstrip("/")), urlencode(sorted((query or {}).items()), quote_via=quote)
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": self.bootstrap, "x-amz-content-sha256": digest, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        canonical = "\n".join([method, path, parameters, *map(":".join, headers.items()), "", names, digest])
        signature = f"AWS4{SECRET}".encode()
        for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"):
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        with contextlib.closing(http.client.HTTPConnection(self.bootstrap, timeout=60)) as connection:
            connection.request(method, f"{path}?{parameters}", body, headers)
            response = connection.getresponse()
            return response.status, response.read()
