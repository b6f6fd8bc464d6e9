"""Makes certificates, key stores and signed tokens with OpenSSL and keytool."""

import base64
import json
import time

from client import run

STORE_PASSWORD = "store-secret"
ISSUER, AUDIENCE = "https://issuer.invalid", "brokers"
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc")


class Identity:
    """A key and its certificate. `pem` contains both."""

    def __init__(self, directory, name):
        self.key, self.certificate, self.pem = (directory / f"{name}.{suffix}" for suffix in ("key", "crt", "pem"))

    def store(self, kind):
        """Returns the path of a key store of the type PEM, PKCS12 or JKS."""
        path = self.pem.with_suffix(f".{kind.lower()}")
        if kind == "PKCS12" and not path.exists():
            run(["openssl", "pkcs12", "-export", "-in", self.pem, "-passout", f"pass:{STORE_PASSWORD}", "-out", path])
        elif kind == "JKS" and not path.exists():
            run(["keytool", "-J-XX:TieredStopAtLevel=1", "-importkeystore", "-srckeystore", self.store("PKCS12"), "-srcstorepass",
                 STORE_PASSWORD, "-destkeystore", path, "-deststoretype", "JKS", "-deststorepass", STORE_PASSWORD], seconds=120)
        return path

    def settings(self, kind="PEM", prefix=""):
        """Kafka's settings for the key store."""
        password = {} if kind == "PEM" else {f"{prefix}ssl.keystore.password": STORE_PASSWORD}
        return {f"{prefix}ssl.keystore.type": kind, f"{prefix}ssl.keystore.location": self.store(kind), **password}


class Authority(Identity):
    """A certificate authority in a directory of its own. Its certificates are also valid for the IP addresses `hosts`."""

    def __init__(self, directory, hosts=()):
        super().__init__(directory, "authority")
        self.addresses = ",".join(f"IP:{host}" for host in ("127.0.0.1", *hosts))
        directory.mkdir(parents=True)
        run(["openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={directory.name}", "-addext", "keyUsage=keyCertSign",
             "-keyout", self.key, "-out", self.certificate])
        self.trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.certificate}

    def issue(self, name, is_expired=False):
        """Returns an identity for `CN=name,O=Tests` that is also valid for this machine."""
        directory = self.key.parent
        identity = Identity(directory, name)
        # Only `openssl ca` can choose the dates in all versions of OpenSSL 3.
        (directory / "index").write_text("")
        (directory / "ca.cnf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n"
                                          "default_md=sha256\ncopy_extensions=copy\npolicy=names\n[names]\nO=supplied\nCN=supplied\n")
        run(["openssl", "req", "-new", *NEW_KEY, "-subj", f"/O=Tests/CN={name}", "-keyout", identity.key, "-out", "request",
             "-addext", f"subjectAltName=DNS:localhost,{self.addresses}"], cwd=directory)
        dates = ("-enddate", "20210101000000Z") if is_expired else ("-days", "365")
        run(["openssl", "ca", "-batch", "-notext", "-config", "ca.cnf", "-cert", self.certificate, "-keyfile", self.key,
             "-startdate", "20200101000000Z", *dates, "-in", "request", "-out", identity.certificate], cwd=directory)
        identity.pem.write_text(identity.key.read_text() + identity.certificate.read_text())
        return identity


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    """Signs JSON web tokens. `keys` is the file with its public key."""

    def __init__(self, directory):
        directory.mkdir(parents=True)
        self.key, self.keys = directory / "issuer.key", directory / "jwks.json"
        run(["openssl", "genrsa", "-out", self.key, "2048"])
        modulus, _ = run(["openssl", "rsa", "-in", self.key, "-noout", "-modulus"])
        key = {"kty": "RSA", "kid": "one", "use": "sig", "alg": "RS256", "e": "AQAB", "n": encode(bytes.fromhex(modulus.split("=")[1]))}
        self.keys.write_text(json.dumps({"keys": [key]}))

    def token(self, user, algorithm="RS256", **claims):
        now = int(time.time())
        claims = {"sub": user, "iss": ISSUER, "aud": AUDIENCE, "iat": now - 7200, "exp": now + 36_000, **claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": algorithm, "kid": "one"}, claims))
        if algorithm == "none":
            return f"{signed}."
        signature, _ = run(["openssl", "dgst", "-sha256", "-hex", "-sign", self.key], stdin=signed)
        return f"{signed}.{encode(bytes.fromhex(signature.split()[-1]))}"
