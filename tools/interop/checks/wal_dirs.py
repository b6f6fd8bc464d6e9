"""Write-ahead logs in other directories (`millrace.wal.dirs`), and the brokers that must not start without them."""

from pathlib import Path

from check import Context, check, expect

from target import Broker, Kafka

from .corruption import tools
from .release_data import LOG_DIRS, broker_on
from .releases import (
    BUILD_SECONDS,
    FIRST_RELEASE,
    FIRST_WITH_CLUSTERS,
    OURS,
    RELEASES,
    continue_and_kill,
    expect_served,
    program_of,
    refusal,
    unpack,
)

SETTING = "millrace.wal.dirs"


def killed_with_wal_dirs(context: Context) -> tuple[Broker, Path, list[str]]:
    """Adds the setting to the log directories of a crashed release, appends, and kills the broker. Returns it, the parent of its
    directories, and what it has served."""
    directory, served = unpack(context, RELEASES / FIRST_RELEASE, "killed")
    wal_dirs = [directory / f"wal-of-{name}" for name in LOG_DIRS]
    for each in wal_dirs:
        each.mkdir()
    broker = broker_on(context, directory, 3)
    broker.overrides[SETTING] = ",".join(map(str, wal_dirs))
    with broker:
        expect_served(broker, served, "with WAL directories")
        other = context.fresh({SETTING: wal_dirs[0], "millrace.admin.listener": ""}, "other")
        message = refusal(other)
        expect("another broker holds the lock" in message, message)
        return broker, directory, continue_and_kill(broker)


def stop_and_detach(context: Context, broker: Broker, directory: Path, served: list[str]) -> None:
    with broker:
        expect_served(broker, served, "after the refusals")
        expect(broker.stop() == 0, broker.log_tail())
    for name in LOG_DIRS:
        tools(context, "detach-wal", directory / name, code=0)
    del broker.overrides[SETTING]


@check("WAL directories: after SIGKILL, only a broker with the right ones starts, and it has all records", needs=("jars",), seconds=120,
       **OURS)
def wrong_directories(context: Context) -> None:
    broker, directory, served = killed_with_wal_dirs(context)
    right = broker.overrides[SETTING]
    first, second = right.split(",")
    for wrong, words in (("", "is not set"), (first, "as many directories"), (f"{second},{first}", "in the order of log.dirs"),
                         (f"{first},{directory / 'missing'}", "mount its volume")):
        broker.overrides[SETTING] = wrong
        message = refusal(broker)
        expect(words in message, message)
    broker.overrides[SETTING] = right
    kafka = Kafka(context.work, "kafka", {"log.dirs": broker.overrides["log.dirs"]})
    kafka.data = directory / LOG_DIRS[0]
    refusal(kafka)
    expect(SETTING in kafka.log.read_text(), f"Kafka has failed for another reason:\n{kafka.log_tail()}")
    for name in LOG_DIRS:
        tools(context, "verify", "--deep", directory / name, code=0)
        tools(context, "detach-wal", directory / name, code=1)
    stop_and_detach(context, broker, directory, served)
    with broker:
        expect_served(broker, served, "without WAL directories")


@check("WAL directories: 426322f and dc4b4bf refuse the log directories until they are detached", seconds=2 * BUILD_SECONDS, long=True,
       **OURS)
def earlier_releases(context: Context) -> None:
    broker, directory, served = killed_with_wal_dirs(context)
    wal_dirs = broker.overrides.pop(SETTING)
    for release in (FIRST_RELEASE, FIRST_WITH_CLUSTERS):
        with program_of(release, directory):
            message = refusal(broker)
        expect("meta.properties" in message and SETTING in message, message)
    broker.overrides[SETTING] = wal_dirs
    stop_and_detach(context, broker, directory, served)
    with program_of(FIRST_WITH_CLUSTERS, directory), broker:
        expect_served(broker, served, FIRST_WITH_CLUSTERS)
