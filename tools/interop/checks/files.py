"""The log directory after a clean shutdown, checked with Apache Kafka's kafka-dump-log."""

import re
import struct
from pathlib import Path

from check import STOPPED, Context, check, expect
from client import SMALL_JVM, kafka_node, run
from target import segments

DUMP = "org.apache.kafka.tools.DumpLogSegments"
NEEDS = ("jars",)
# For each segment that does not begin at offset 0, the tool prints "-1 is followed by" its first offset.
BAD = re.compile(r"isvalid: false|invalid bytes|Mismatches in|^ +\d+ is followed by|out of order|Exception|"
                 r"not found in log file|Could not|Indexed offset|timestamp mismatch", re.I)
# The decoders report a record that they cannot read in the line of that record, and continue.
UNDECODED = re.compile(r"(?:Error at|Unknown record type \S+ at) (?:offset )?\d+, skipping.*")
# A field of the value for each type of key: committed offsets and classic groups.
GROUP_RECORDS = {1: "commitTimestamp", 2: "protocolType"}


def dump(files, *arguments, seconds=110):
    """Dumps all files in one run of the tool, which must report no problem. Returns its output."""
    joined = ",".join(str(file) for file in files)
    line = kafka_node.java(DUMP, *arguments, "--files", joined, options=SMALL_JVM)
    out, err = run(line, seconds=seconds)
    bad = [text for text in (out + err).splitlines() if BAD.search(text) and not text.startswith("|")]
    bad += UNDECODED.findall(out)
    expect(not bad, f"kafka-dump-log reports problems: {bad[:5]}")
    expect(out.count("Dumping ") == len(files), f"{out.count('Dumping ')} of {len(files)} files were dumped")
    return out


def shared_files(context: Context, suffixes: tuple[str, ...] = (".log",)) -> list[Path]:
    """Returns the files of segments in all log directories of the shared broker."""
    return [file for log_dir in context.broker.log_dirs for file in segments(log_dir, suffixes)]


def dump_segments(*log_dirs):
    """Dumps every segment in these log directories with deep iteration. Returns the number of files and records."""
    files = [file for log_dir in log_dirs for file in segments(log_dir)]
    expect(files, f"no segments in {log_dirs}")
    out = dump(files, "--deep-iteration")
    return len(files), sum(map(int, re.findall(r"^baseOffset: .* count: (\d+) ", out, re.M)))


@check("kafka-dump-log --deep-iteration: every segment", needs=NEEDS, stage=STOPPED, seconds=120)
def deep(context):
    files, records = dump_segments(*context.broker.log_dirs)
    context.note(f"{files} segments, {records} records")
    expect(records > 0, "the segments have no records")


@check("kafka-dump-log: offset and time indexes agree with their segments", needs=NEEDS, stage=STOPPED,
       seconds=120)
def indexes(context):
    files = shared_files(context, (".index", ".timeindex"))
    expect(any(file.suffix == ".index" and file.stat().st_size for file in files),
           "all offset indexes are empty or missing")
    dump(files, "--verify-index-only")
    context.note(f"{len(files)} indexes")


@check("kafka-dump-log: producer snapshots", needs=NEEDS, stage=STOPPED)
def snapshots(context):
    files = shared_files(context, (".snapshot",))
    expect(files, "no producer snapshots")
    out = dump(files)
    expect("producerId: " in out, "the snapshots have no producers")
    context.note(f"{len(files)} snapshots, {out.count('producerId: ')} producers")


@check("kafka-dump-log --offsets-decoder: __consumer_offsets", needs=NEEDS, stage=STOPPED)
def offsets(context):
    files = [file for file in shared_files(context) if file.parent.name.startswith("__consumer_offsets-")]
    expect(files, "__consumer_offsets is missing")
    out = dump(files, "--offsets-decoder")
    for kind, field in GROUP_RECORDS.items():
        count = len(re.findall(rf'key: \{{"type":"?{kind}\b.* payload: .*"{field}":', out))
        expect(count, f"no record with a key of type {kind} and the field {field} was decoded: {out[-600:]}")
        context.note(f"{count} records of type {kind}")


@check("kafka-dump-log --cluster-metadata-decoder: __cluster_metadata-0", needs=NEEDS, stage=STOPPED)
def metadata(context):
    files = [file for file in shared_files(context) if file.parent.name == "__cluster_metadata-0"]
    expect(files, "__cluster_metadata-0 is missing")
    out = dump(files, "--cluster-metadata-decoder")
    kinds = set(re.findall(r'payload: \{"type":"([A-Z_]+)"', out))
    context.note(", ".join(sorted(kinds)))
    expect({"TOPIC_RECORD", "PARTITION_RECORD", "FEATURE_LEVEL_RECORD"} <= kinds, f"kinds: {sorted(kinds)}")


@check("log directory: segments end with their last batch, and every directory name is valid in Kafka", stage=STOPPED)
def tails(context):
    for file in shared_files(context):
        size, at = file.stat().st_size, 0
        with open(file, "rb") as log:
            while at < size:
                log.seek(at)
                header = log.read(17)
                expect(len(header) == 17, f"{file}: {size - at} extra bytes at {at}")
                length, magic = struct.unpack_from(">i4xb", header, 8)
                expect(length > 0 and magic == 2, f"{file}: no batch at {at} (length {length}, magic {magic})")
                at += 12 + length
        expect(at == size, f"{file}: the last batch ends at {at}, the file at {size}")
    invalid = [entry.name for log_dir in context.broker.log_dirs for entry in log_dir.iterdir()
               if entry.is_dir() and not re.fullmatch(r".+-\d+(\.[0-9a-f]{32}-(delete|stray|future))?", entry.name)]
    expect(not invalid, f"Kafka would not start with these directories: {invalid}")
    lines = (context.data / "meta.properties").read_text().splitlines()
    keys = {line.split("=", 1)[0] for line in lines if "=" in line}
    expect({"version", "cluster.id", "node.id", "directory.id"} <= keys, f"meta.properties has {sorted(keys)}")
