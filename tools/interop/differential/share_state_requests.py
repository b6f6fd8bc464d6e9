"""The requests that brokers send to the share coordinator, which is broker 2."""

from .probe import UNKNOWN_ID, Probe, base64_id
from .schemas import NO_ID, Message
from .share_group_requests import TOPIC

STATE_TOPIC, COORDINATOR, KEY_TYPE = "__share_group_state", 2, 2
APIS = INITIALIZE, READ, WRITE, SUMMARY, DELETE = (
    "InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState", "ReadShareGroupStateSummary", "DeleteShareGroupState")
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4


def request(group: str, topic_id: str, **fields: object) -> Message:
    return {"GroupId": group, "Topics": [{"TopicId": topic_id, "Partitions": [fields]}]}


def find_coordinator(key: str) -> Message:
    return {"KeyType": KEY_TYPE, "Key": key, "CoordinatorKeys": [key]}


def batches(*stored: tuple[int, int, int, int]) -> Message:
    return {"StateBatches": [dict(zip(("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount"), each)) for each in stored]}


def ask_invalid_requests(probe: Probe) -> None:
    group, topic_id = f"invalid state {probe.age}", probe.topic_ids[TOPIC]
    for api in APIS:
        for case, asked in {
            "empty group id": request("", topic_id), "no topics": {"GroupId": group},
            "no partitions": {"GroupId": group, "Topics": [{"TopicId": topic_id}]}, "unknown topic": request(group, UNKNOWN_ID),
            "no topic id": request(group, NO_ID), "unknown partition": request(group, topic_id, Partition=7),
            "negative partition": request(group, topic_id, Partition=-1), "no state": request(f"{group} {api}", topic_id),
        }.items():
            probe.ask(api, case, asked, [COORDINATOR])
        probe.ask(api, "other coordinator", request(group, topic_id), [1])
    text = base64_id(topic_id)
    for case, key in {"valid": f"a:{text}:0", "colons in the group id": f"a:b:{text}:0", "no group id": f":{text}:0",
                      "invalid topic id": "a:b:0", "invalid partition": f"a:{text}:b", "only a group id": "a"}.items():
        probe.ask("FindCoordinator", f"share partition: {case}", find_coordinator(key), since=1)


def ask_changes(probe: Probe) -> None:
    def ask(api: str, case: str, **fields: object) -> None:
        probe.ask(api, case, request(f"state: {probe.age}", probe.topic_ids[TOPIC], **fields), [COORDINATOR])

    def change(api: str, case: str, **fields: object) -> None:
        ask(api, case, **fields)
        for reader in (SUMMARY, READ):
            ask(reader, f"after: {case}", LeaderEpoch=3)

    change(INITIALIZE, "no start offset", StateEpoch=2, StartOffset=-1)
    change(INITIALIZE, "initialization with an older epoch", StateEpoch=1, StartOffset=4)
    change(INITIALIZE, "start offset", StateEpoch=5, StartOffset=10)
    ask(READ, "older leader", LeaderEpoch=2)
    for case, fields in {
        "first ranges": batches((10, 19, AVAILABLE, 1), (30, 39, ACKNOWLEDGED, 1)), "adjacent range": batches((20, 24, AVAILABLE, 1)),
        "higher count": batches((12, 14, AVAILABLE, 2)), "higher state": batches((14, 16, ARCHIVED, 1)),
        "lower state": batches((28, 32, AVAILABLE, 1)), "enormous range": batches((100, 1 << 62, ARCHIVED, 1)),
        "start offset within a range": {"StartOffset": 13, "DeliveryCompleteCount": 12}, "unchanged start offset": {"StartOffset": -1},
        "older leader": {"LeaderEpoch": 2}, "older state epoch": {"StateEpoch": 4}, "lower start offset": {"StartOffset": 11},
    }.items():
        change(WRITE, case, **{"StateEpoch": 5, "LeaderEpoch": 3, "StartOffset": 10, "DeliveryCompleteCount": 10, **fields})
    change(INITIALIZE, "reset", StateEpoch=6, StartOffset=2)
    change(WRITE, "newer leader", StateEpoch=6, LeaderEpoch=4, StartOffset=3)
    change(DELETE, "deletion")
    change(INITIALIZE, "initialization after the deletion", StateEpoch=1, StartOffset=0)


def ask_life(probe: Probe) -> None:
    ask_invalid_requests(probe)
    ask_changes(probe)
