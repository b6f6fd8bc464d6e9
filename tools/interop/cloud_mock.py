"""Imitates on loopback the services from which a cloud's clients get credentials, and a bucket that records requests."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

# A part of every credential, so that a check can search a log for all of them.
HIDDEN = "hidden"
EXPIRY = "2099-01-01T00:00:00Z"


def _keys(source: str) -> str:
    return json.dumps({"AccessKeyId": f"{HIDDEN}-{source}", "SecretAccessKey": HIDDEN, "Token": HIDDEN, "Expiration": EXPIRY})


def _token(source: str) -> str:
    return json.dumps({"access_token": f"{HIDDEN}-{source}", "expires_in": 3600, "expires_on": "4070908800"})


CREDENTIALS = {
    "/latest/api/token": HIDDEN,
    "/latest/meta-data/iam/security-credentials/": "role",
    "/latest/meta-data/iam/security-credentials/role": _keys("instance"),
    "/container": _keys("container"),
    "/sts": f"<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{HIDDEN}-web-identity</AccessKeyId>"
            f"<SecretAccessKey>{HIDDEN}</SecretAccessKey><SessionToken>{HIDDEN}</SessionToken><Expiration>{EXPIRY}</Expiration>"
            "</Credentials></AssumeRoleWithWebIdentityResult></Response>",
    "/computeMetadata/v1/instance/service-accounts/default/token": _token("google-instance"),
    "/identity": _token("managed-identity"),
    "/tenant/oauth2/v2.0/token": _token("workload-identity"),
}


class Cloud(ThreadingHTTPServer):
    """Serves until the process ends. The bucket denies every request and quotes it, as S3 does for a wrong signature."""

    def __init__(self, identity=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"{'https' if identity else 'http'}://{self.address}"
        self.bucket_requests: list[str] = []
        if identity:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(identity.pem)
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def environment(self) -> dict[str, str]:
        """Replaces every default address for credentials by this server."""
        return {"AWS_METADATA_ENDPOINT": self.url, "AWS_ENDPOINT_URL_STS": f"{self.url}/sts", "GCE_METADATA_HOST": self.address,
                "GCE_METADATA_IP": self.address, "IDENTITY_ENDPOINT": f"{self.url}/identity", "AZURE_AUTHORITY_HOST": self.url}

    def handle_error(self, request, client_address):
        """Brokers are killed in the middle of their requests."""


class _Handler(BaseHTTPRequestHandler):
    server: Cloud

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, body = 200, CREDENTIALS.get(urlsplit(self.path).path)
        if body is None:
            request = f"{self.path}\n{self.headers}"
            self.server.bucket_requests.append(request)
            status, body = 403, f"<Error><Code>AccessDenied</Code><Message>{request}</Message></Error>"
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_PUT = do_POST = do_GET

    def log_message(self, format, *arguments):
        pass
