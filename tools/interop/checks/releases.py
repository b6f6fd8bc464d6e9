"""Upgrades from the releases in `tools/releases`, and the way back."""

import contextlib
import fcntl
import os
import subprocess
import zlib
from pathlib import Path

import provision
from check import FRESH, check, expect
from client import run
from cluster import Cluster

import target as targets

from . import release_data, release_features
from .cluster import NEEDS, SETTINGS, Keys, Load, compare_replicas, elect_preferred, wait_in_sync
from .release_client import Client
from .release_data import broker_on, describe

RELEASES = provision.ROOT / "tools/releases"
FIRST_RELEASE, FIRST_WITH_CLUSTERS, FIRST_WITH_TRANSACTIONS = "426322f", "dc4b4bf", "9c65348"
OURS = {"stage": FRESH, "targets": ("millrace",)}
BUILD_SECONDS = 1500


def unpack(context, folder, state):
    """Returns the directory with the log directories that a folder has recorded, and the lines that describe what they must serve."""
    directory = context.work / f"{folder.name}-{state}"
    directory.mkdir(parents=True)
    run(["tar", "--extract", "--file", folder / f"{state}.tar.gz", "--directory", directory])
    return directory, (folder / "served.txt").read_text().splitlines()


def expect_served(broker, expected, what):
    served = describe(broker)
    expect(served == expected, f"{what}: missing {sorted({*expected} - {*served})}, unexpected {sorted({*served} - {*expected})}")
    errors = [line for line in broker.log.read_bytes()[broker.log_start:].decode().splitlines() if "ERROR" in line]
    expect(not errors, f"{what}: {errors}")


def continue_and_kill(broker):
    """Appends to old partitions and to a new one, and kills the broker. Returns what it has served."""
    with Client(broker) as client:
        _, topics = client.metadata()
        if release_features.TOPIC in topics:
            release_features.commit_open_transaction(client)
        new = f"new-{len(topics)}"
        client.create(new)
        client.append_idempotently(new)
        for partition in range(4):
            client.append("orders", [b"after the upgrade"], partition)
        client.commit("late", new, 0, 1)
    served = describe(broker)
    broker.kill()
    producers = [line.split()[2] for line in served if line.startswith("producer ")]
    expect(len(producers) == len(set(producers)), f"a producer id was assigned twice: {producers}")
    return served


@check("releases: the log directories of each release are served whole, after a clean shutdown and after SIGKILL", seconds=120, **OURS)
def released_data(context):
    releases = sorted(file.parent.name for file in RELEASES.glob("*/served.txt"))
    expect({FIRST_RELEASE, FIRST_WITH_CLUSTERS, FIRST_WITH_TRANSACTIONS} <= {*releases}, f"only these releases have data: {releases}")
    for release in releases:
        for state, shards in (("clean", 2), ("killed", 3)):
            directory, served = unpack(context, RELEASES / release, state)
            with broker_on(context, directory, shards) as broker:
                expect_served(broker, served, directory.name)
                served = continue_and_kill(broker)
                expect_served(broker.start(), served, f"{directory.name}, second start")
            migrations = broker.log.read_text().count("migrated the log directory")
            expect(migrations == (2 if release == FIRST_RELEASE else 0), f"{directory.name}: the log reports {migrations} migrations")


def contents(directory):
    return {path: path.is_file() and (path.stat().st_mtime_ns, zlib.crc32(path.read_bytes())) for path in directory.rglob("*")}


def refusal(broker):
    """Starts a broker that has to exit. Returns the end of its log."""
    broker.launch()
    try:
        code = broker.process.wait(60)
    except subprocess.TimeoutExpired:
        code = 0
    broker.kill()
    expect(code > 0, f"the broker does not refuse to start:\n{broker.log_tail()}")
    return broker.log_tail(3)


@check("releases: a log directory of a newer release is refused, and no file changes", **OURS)
def newer_release(context):
    # The first directory would be migrated, if the second one did not prevent the start.
    directory, _ = unpack(context, RELEASES / FIRST_RELEASE, "killed")
    (directory / "second/millrace-format").write_text("2\n")
    before = contents(directory)
    message = refusal(broker_on(context, directory, 2))
    expect("second/millrace-format: a newer release of millrace" in message, message)
    expect(contents(directory) == before, "files have changed")


@check("releases: the data of a release can be recorded", seconds=180, long=True, **OURS)
def recording(context):
    """`tools/releases/add` runs this with the program of the release."""
    release_data.record(context, Path(os.environ.get("INTEROP_RECORD_INTO", context.work)))


@contextlib.contextmanager
def program_of(release, stopped=None):
    """Makes brokers start with the program of a release. It does not wait for the last disk operations of the broker that has used the
    directory `stopped`, so this does. Yields the program."""
    for lock in stopped.rglob(".lock") if stopped else ():
        with lock.open("a") as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
    given, current = os.environ.get(f"INTEROP_RELEASE_{release}"), targets.Millrace.binary
    targets.Millrace.binary = Path(given or run([RELEASES / "build", release, "broker"], seconds=BUILD_SECONDS)[0].strip() + "/millrace")
    try:
        yield targets.Millrace.binary
    finally:
        targets.Millrace.binary = current


@check("releases: on migrated log directories, 426322f refuses to start and dc4b4bf serves everything", seconds=2 * BUILD_SECONDS,
       long=True, **OURS)
def going_back(context):
    directory, _ = unpack(context, RELEASES / FIRST_RELEASE, "killed")
    broker = broker_on(context, directory, 2)
    with broker:
        served = continue_and_kill(broker)
    for state in ("killed", "clean"):
        with program_of(FIRST_RELEASE, directory):
            message = refusal(broker)
        expect("millrace-log-start-offsets-" in message, message)
        if state == "killed":
            with program_of(FIRST_WITH_CLUSTERS, directory), broker:
                expect_served(broker, served, FIRST_WITH_CLUSTERS)
                served = continue_and_kill(broker)
        with broker:
            expect_served(broker, served, f"after the refusal of a {state} directory")
    # Without any log start offsets, only the downgrade guard stops it.
    with broker_on(context, context.work / "new", 2) as broker:
        broker.kill()
    with program_of(FIRST_RELEASE, context.work / "new"):
        message = refusal(broker)
    expect("millrace-log-start-offsets-65535" in message, message)


@check("releases: 9c65348b serves what the broker has made of its data, and of new data", seconds=BUILD_SECONDS + 300, long=True, **OURS)
def going_back_with_transactions(context):
    recorded = context.work / "current"
    recorded.mkdir(parents=True)
    release_data.record(context, recorded)
    for state in ("killed", "clean"):
        directory, served = unpack(context, recorded, state)
        with program_of(FIRST_WITH_TRANSACTIONS), broker_on(context, directory, 2) as broker:
            expect_served(broker, served, f"{FIRST_WITH_TRANSACTIONS} on {directory.name}")
            continue_and_kill(broker)
    directory, _ = unpack(context, RELEASES / FIRST_WITH_TRANSACTIONS, "killed")
    with broker_on(context, directory, 2) as broker:
        served = continue_and_kill(broker)
    with program_of(FIRST_WITH_TRANSACTIONS, directory), broker:
        expect_served(broker, served, f"{FIRST_WITH_TRANSACTIONS} after the upgrade")
        served = continue_and_kill(broker)
    with broker:
        expect_served(broker, served, "after the second upgrade")


@check("releases: a cluster of dc4b4bf is upgraded one broker at a time under load, and one broker goes back", needs=NEEDS,
       seconds=BUILD_SECONDS + 600, long=True, **OURS)
def rolling_upgrade_without_transactions(context):
    lacking = [f"{name}.version=0" for name in ("transaction", "group", "share", "streams", "eligible.leader.replicas")]
    rolling_upgrade(context, FIRST_WITH_CLUSTERS, lacking)


@check("releases: a cluster of 9c65348b is upgraded one broker at a time under load, and one broker goes back", needs=NEEDS,
       seconds=BUILD_SECONDS + 600, long=True, **OURS)
def rolling_upgrade_with_transactions(context):
    rolling_upgrade(context, FIRST_WITH_TRANSACTIONS, lacking=())


def rolling_upgrade(context, release, lacking):
    """`lacking` disables the features that the release does not have."""
    cluster = context.broker = Cluster(context.work, controllers=1, overrides=SETTINGS, features=lacking)
    with contextlib.ExitStack() as running:
        with program_of(release) as program:
            running.enter_context(cluster)
        keys, load = Keys(context), Load(context, 1)
        keys.start()
        load.expect_progress("start")
        first, second, third = cluster.brokers.values()
        expect(program.samefile(f"/proc/{first.pid}/exe"), "the cluster has not started with the old release")
        steps = ((first, False), (second, False), (first, True), (third, False), (first, False))
        for broker, goes_back in steps:
            what = f"broker {broker.id} {'goes back' if goes_back else 'is upgraded'}"
            if broker is second:
                # The new release reads the write-ahead log of the old one, and leaders change between the two releases.
                broker.kill()
                load.expect_progress(what, 60)
            else:
                context.note(f"{what}: {load.shut_down(broker):.1f} s without acknowledgements")
            with program_of(release, broker.data) if goes_back else contextlib.nullcontext():
                broker.start()
            wait_in_sync(context, what, 120)
            elect_preferred(context)
            load.expect_progress(what, 60)
        load.finish()
        keys.finish()
        wait_in_sync(context, "end")
        cluster.stop()
        compare_replicas(context, cluster)
