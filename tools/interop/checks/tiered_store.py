"""The client of the object store: real servers, wrong settings, and the sources of credentials."""

import base64
import json
import random
from pathlib import Path

import object_store
from check import FRESH, IS_LONG, SEED, check, expect
from cloud_mock import HIDDEN, Cloud
from credentials import Authority
from object_store import ENABLED, STORAGE

from target import TEST_SETTINGS

from . import confluent
from .startup import wait_for_log

ONLY = {"stage": FRESH, "targets": ("millrace",), "seconds": 180}
FAST = {**TEST_SETTINGS, "remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "100",
        "log.initial.task.delay.ms": "0", "rlmm.config.remote.log.metadata.topic.num.partitions": "1"}
SEGMENT_BYTES, PART_BYTES = 6 << 20, 5 << 20


def expect_round_trip(context, settings, name):
    """Reads back a segment of two parts after its local copy is deleted."""
    generator = random.Random(SEED)
    values = [generator.randbytes(100_000) for _ in range(75)]
    with context.fresh({**FAST, **settings}, name) as context.broker:
        confluent.create(context, "parts", config={"remote.storage.enable": "true", "segment.bytes": str(SEGMENT_BYTES),
                                                   "local.retention.bytes": "1"})
        confluent.produce(context, "parts", [(0, value) for value in values], **{"batch.size": 200_000})
        logs = context.broker.data / "parts-0"
        confluent.until(lambda: min((int(file.stem) for file in logs.glob("*.log")), default=0) > 0, "the first segment is deleted", 60)
        expect(confluent.read_partitions(context, "parts", 1) == [list(enumerate(values))], f"{name}: the records differ")
        tasks = {(task / "comm").read_text().strip(): task for task in Path(f"/proc/{context.broker.pid}/task").iterdir()}
        niceness = [int((task / "stat").read_text().split()[18]) for task in (tasks["store"], Path(f"/proc/{context.broker.pid}"))]
        expect(niceness[0] == min(niceness[1] + 10, 19), f"the niceness of the store's thread and of the process: {niceness}")


def expect_hidden(broker, *secrets):
    shown = [line for line in broker.log.read_text().splitlines() if any(secret in line for secret in secrets)]
    expect(not shown, f"the log shows a secret: {shown[:1]}")


@check("tiered store: multipart uploads to S3, and a start reports wrong keys and a missing bucket", needs=("venv", "seaweedfs"), **ONLY)
def seaweedfs(context):
    with object_store.S3(context.work) as s3:
        for key, cause in (("aws.secret.access.key", "credentials.*SignatureDoesNotMatch"),
                           ("aws.access.key.id", "credentials.*InvalidAccessKeyId"), ("s3.bucket.name", "bucket does not exist")):
            with context.fresh({**FAST, **s3.settings(), STORAGE + key: HIDDEN if "key" in key else "missing"}, key) as broker:
                wait_for_log(broker, f"ERROR.*{cause}", seconds=30)
            expect_hidden(broker, HIDDEN, object_store.KEY_ID, object_store.SECRET)
        # The library would escape these characters by default, and the plugin does not.
        variants = [("a b%20~#[+]/c-", {})]
        if IS_LONG:
            variants.append(("signed/", {"millrace.io.backend": "epoll", STORAGE + "s3.legacy.md5.plugin.enabled": "true",
                                         STORAGE + "s3.storage.class": "STANDARD_IA"}))
        for number, (prefix, more) in enumerate(variants):
            settings = {**s3.settings(prefix), STORAGE + "s3.multipart.upload.part.size": PART_BYTES, **more}
            expect_round_trip(context, settings, f"parts{number}")
            expect(max(s3.keys(f"{prefix}parts-").values(), default=0) > PART_BYTES, f"the objects: {s3.keys()}")


def broker_in(context, cloud, settings, environment):
    """A broker that inherits no credentials, and knows no address but the mock's."""
    broker = context.fresh({**FAST, **settings})
    broker.log.unlink(missing_ok=True)
    variables = {"HOME": context.work, **cloud.environment(), **environment}
    broker.prefix = ["env", "--ignore-environment", *(f"{name}={value}" for name, value in variables.items())]
    return broker


def expect_request_with(cloud, text):
    confluent.until(lambda: any(text in request for request in cloud.bucket_requests), f"a request has `{text}`")


def sources(work, url):
    """Yields the name, the settings and the environment of each source. Each one of Amazon takes precedence over the earlier ones."""
    (token := work / "token").write_text(HIDDEN)
    (profiles := work / "profiles").write_text("".join(
        f"[{name}]\naws_access_key_id = {HIDDEN}-{name}\naws_secret_access_key = {HIDDEN}\n" for name in ("default", "profile")))
    (google := work / "google.json").write_text(json.dumps({"access_token": f"{HIDDEN}-google-file"}))
    s3, environment = object_store.bucket_at(url), {}
    for name, more in {
        "instance": {},
        "container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/container", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token},
        "profile": {"AWS_SHARED_CREDENTIALS_FILE": profiles, "AWS_PROFILE": "profile"},
        "web-identity": {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "role"},
        "environment": {"AWS_ACCESS_KEY_ID": f"{HIDDEN}-environment", "AWS_SECRET_ACCESS_KEY": HIDDEN},
    }.items():
        environment |= more
        yield name, s3, environment
    yield "settings", {**s3, **dict.fromkeys(object_store.KEYS, f"{HIDDEN}-settings")}, environment
    gcs = {**ENABLED, STORAGE + "gcs.bucket.name": "tiered", STORAGE + "gcs.endpoint.url": url}
    yield "google-instance", gcs, {}
    yield "google-file", {**gcs, STORAGE + "gcs.credentials.path": google}, {}
    azure = {**ENABLED, STORAGE + "azure.container.name": "tiered", STORAGE + "azure.endpoint.url": url}
    yield "managed-identity", azure, {}
    yield "workload-identity", azure, {"AZURE_CLIENT_ID": "client", "AZURE_TENANT_ID": "tenant", "AZURE_FEDERATED_TOKEN_FILE": token}
    yield "signature", {**azure, STORAGE + "azure.sas.token": f"?sv=1&sig={HIDDEN}-signature"}, {}
    key = base64.b64encode(HIDDEN.encode()).decode()
    yield "account", {**azure, STORAGE + "azure.account.name": f"{HIDDEN}-account", STORAGE + "azure.account.key": key}, {}


@check("tiered store: each source of credentials is used, and none is logged", **ONLY)
def chain(context):
    context.work.mkdir(parents=True, exist_ok=True)
    cloud = Cloud()
    for name, settings, environment in sources(context.work, cloud.url):
        with broker_in(context, cloud, settings, environment) as broker:
            wait_for_log(broker, "access is denied", seconds=30)
            expect_request_with(cloud, f"{HIDDEN}-{name}")
        expect_hidden(broker, HIDDEN)


@check("tiered store: the certificate of an endpoint is verified", needs=("openssl",), **ONLY)
def certificates(context):
    authority, other = Authority(context.work / "authority"), Authority(context.work / "other")
    cloud = Cloud(authority.issue("store"))
    settings = {**object_store.bucket_at(cloud.url), **object_store.KEYS}
    for trusted, outcome in ((other, "invalid peer certificate"), (authority, "access is denied")):
        with broker_in(context, cloud, settings, {"SSL_CERT_FILE": trusted.certificate}) as broker:
            wait_for_log(broker, outcome, seconds=30)
        expect(bool(cloud.bucket_requests) == (trusted is authority), f"{outcome}: {len(cloud.bucket_requests)} requests")
