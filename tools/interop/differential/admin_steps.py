"""Random requests of an administrator for a pair of controllers."""

from .broker_steps import BROKER_IDS, FEATURES, Brokers
from .controller_pair import is_moving, topic_id
from .metadata_log import BROKER, TOPIC
from .schemas import Message

TOPICS = ("orders", "invoices", "a.b", "a_b")
MIN_ISR, UNCLEAN, ELR = "min.insync.replicas", "unclean.leader.election.enable", "eligible.leader.replicas.version"
SET, DELETE, APPEND, SUBTRACT = range(4)
PREFERRED_ELECTION, UNCLEAN_ELECTION = 0, 1
UPGRADE, SAFE_DOWNGRADE = 1, 2
TOPIC_SETTINGS = {MIN_ISR: ["1", "2", "2", "3", "0"], UNCLEAN: ["true", "false", "false", "maybe"], "retention.ms": ["1000", "soon"],
                  "cleanup.policy": ["compact", "delete", "never"], "unknown": ["1"]}
BROKER_SETTINGS = {MIN_ISR: ["1", "2", "3"], UNCLEAN: ["true", "false", "false"], "log.retention.ms": ["1000", "2000"]}
USERS = ("alice", "bob") * 3 + ("",)


class Administrator:
    """The methods in `STEPS` choose their arguments at random, and return False if they do not apply in the current state."""

    def __init__(self, brokers: Brokers) -> None:
        self.brokers, self.pair, self.dice = brokers, brokers.pair, brokers.dice

    def is_rare(self) -> bool:
        return self.dice.random() < 0.04

    def replicas(self, count: int) -> list[int]:
        """Leaves out brokers whose log directories are all cordoned, which Kafka 4.3.1 still accepts (KAFKA-20832)."""
        cordoned = {each["BrokerId"] for each in self.pair.state["brokers"].values() if each["LogDirs"] == each["CordonedLogDirs"]}
        usable = [each for each in BROKER_IDS if each not in cordoned]
        chosen = self.dice.sample(usable, min(count, len(usable)))
        return self.dice.choice([[], [*chosen[1:], 9], [*chosen, chosen[0]]]) if self.is_rare() else chosen

    def topic(self) -> str:
        """Usually one that exists."""
        return self.dice.choice([*sorted(self.pair.state["topics"]) * 5, self.dice.choice(TOPICS)])

    def settings(self, known: dict[str, list[str]]) -> list[Message]:
        names = {self.dice.choice([MIN_ISR, UNCLEAN, *known]) for _ in range(self.dice.randint(1, 2))}
        return [{"Name": name, "Value": self.dice.choice(known[name])} for name in sorted(names)]

    def create_topic(self) -> bool:
        """Placement is random, so a topic without an assignment is only validated."""
        dice, count = self.dice, self.dice.choice([1, 2, 3, 3, 3, 4])
        unused = [each for each in TOPICS if each not in self.pair.state["topics"]]
        name = dice.choice([*TOPICS, "not valid"] if self.is_rare() else unused)
        settings = dice.choice([[], [], self.settings(TOPIC_SETTINGS)])
        topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Configs": settings}
        if is_placed := dice.random() < 0.2:
            topic |= {"NumPartitions": dice.choice([-1, 0, 1, 7]), "ReplicationFactor": dice.choice([-1, 0, 3, 4, 5, 6])}
        else:
            topic["Assignments"] = [{"PartitionIndex": index, "BrokerIds": self.replicas(count)} for index in range(dice.randint(2, 6))]
        self.pair.call("CreateTopics", {"Topics": [topic], "validateOnly": is_placed or self.is_rare()})
        return True

    def delete_topic(self) -> bool:
        name = self.topic()
        self.pair.call("DeleteTopics", {"Topics": [self.dice.choice([{"Name": name}, {"TopicId": topic_id(name)}])], "TimeoutMs": 60_000})
        return True

    def add_partition(self) -> bool:
        name = self.topic()
        partitions = self.pair.state["topics"].get(name, {})
        # Kafka takes the replication factor from any partition.
        counts = {len(each["Replicas"]) for each in partitions.values()} or {1}
        if len(counts) > 1:
            return False
        topic = {"Name": name, "Count": len(partitions) + self.dice.choice([0, 1, 1, 1, 2]),
                 "Assignments": [{"BrokerIds": self.replicas(counts.pop())}]}
        self.pair.call("CreatePartitions", {"Topics": [topic], "TimeoutMs": 60_000, "ValidateOnly": self.is_rare()})
        return True

    def configure(self) -> bool:
        dice = self.dice
        kind, name = dice.choice([*[(TOPIC, self.topic())] * 4, (BROKER, ""), (BROKER, str(dice.choice([*BROKER_IDS, 9])))])
        settings = self.settings(TOPIC_SETTINGS if kind == TOPIC else BROKER_SETTINGS)
        if is_incremental := dice.random() < 0.85:
            settings = [each | {"ConfigOperation": dice.choice([SET] * 8 + [DELETE, DELETE, APPEND, SUBTRACT])} for each in settings]
        if not is_incremental or any(each["Name"] == MIN_ISR for each in settings):
            # This is left to `clear_eligible_replicas`.
            affected = [partition for topic, _, partition in self.brokers.partitions() if kind == BROKER or topic == name]
            if any(each["EligibleLeaderReplicas"] for each in affected):
                return False
        request = {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": settings}], "ValidateOnly": self.is_rare()}
        self.pair.call("IncrementalAlterConfigs" if is_incremental else "AlterConfigs", request)
        return True

    def clear_eligible_replicas(self) -> None:
        """Must be the last step: Kafka keeps these replicas in an index, and later resigns if their topic was deleted."""
        setting = {"Name": MIN_ISR, "Value": "1"}
        self.pair.call("IncrementalAlterConfigs", {"Resources": [{"ResourceType": BROKER, "Configs": [setting]}]})

    def elect(self) -> bool:
        named = [{"Topic": self.topic(), "Partitions": self.dice.sample(range(3), 2)}]
        self.pair.call("ElectLeaders", {"ElectionType": self.dice.choice([PREFERRED_ELECTION] * 6 + [UNCLEAN_ELECTION] * 3 + [2]),
                                        "TopicPartitions": self.dice.choice([None, named, named])})
        return True

    def elect_overdue(self) -> None:
        """Runs the elections that the controllers would run at different times. Kafka also elects when a fenced broker's session ends."""
        self.pair.catch_up()
        configs = self.pair.kafka.state["configs"]
        for name, topic in self.pair.kafka.state["topics"].items():
            is_unclean = configs.get(f"{TOPIC}/{name}/{UNCLEAN}", configs.get(f"{BROKER}//{UNCLEAN}")) == "true"
            both = [*topic.items(), *self.pair.ours.state["topics"].get(name, {}).items()]
            if leaderless := sorted({int(index) for index, partition in both if partition["Leader"] < 0}):
                self.pair.send("ElectLeaders", {"ElectionType": UNCLEAN_ELECTION if is_unclean else PREFERRED_ELECTION,
                                                "TopicPartitions": [{"Topic": name, "Partitions": leaderless}]})

    def move(self, name: str, index: int, replicas: list[int] | None) -> bool:
        topics = [{"Name": name, "Partitions": [{"PartitionIndex": index, "Replicas": replicas}]}]
        self.pair.call("AlterPartitionReassignments", {"Topics": topics, "AllowReplicationFactorChange": self.dice.random() < 0.8})
        self.pair.call("ListPartitionReassignments", {"Topics": self.dice.choice([None, [{"Name": name, "PartitionIndexes": [0, 1, 9]}]])})
        return True

    def moving(self) -> list[tuple[str, int, Message]]:
        return [each for each in self.brokers.partitions() if is_moving(each[2])]

    def reassign(self) -> bool:
        """Begins a reassignment, or replaces one with another that both adds and removes replicas."""
        name, index, partition = self.dice.choice(self.brokers.partitions() or [("unknown", 0, {})])
        wanted = self.replicas(self.dice.choice([1, 2, 3, 3, 3, 4]))
        is_plain = (name, index, partition) not in self.moving() or is_exchange(partition, wanted)
        return is_plain and self.move(name, 99 if self.is_rare() else index, wanted)

    def replace_reassignment(self) -> bool:
        """Replaces a reassignment with one that only adds or only removes replicas."""
        wanted = self.replicas(self.dice.randint(1, 4))
        found = [each for each in self.moving() if not is_exchange(each[2], wanted)]
        return bool(found) and self.move(*self.dice.choice(found)[:2], wanted)

    def cancel_reassignment(self) -> bool:
        if not (found := self.moving() * 3 + self.brokers.partitions()[:1]):
            return False
        name, index, partition = self.dice.choice(found)
        remaining = [each for each in partition["Replicas"] if each not in partition["AddingReplicas"]]
        # Otherwise a fenced broker can enter the ISR, which Kafka undoes when its session expires.
        is_stable = set(remaining) & set(partition["Isr"]) or self.brokers.is_active(remaining[0])
        return bool(is_stable) and self.move(name, index, None)

    def change_acls(self) -> bool:
        dice = self.dice
        if dice.random() < 0.7:
            names = ["or", "orders", "orders", "*", "kafka-cluster"]
            entries = [{"ResourceType": dice.choice([2] * 6 + [3, 4]), "ResourceName": dice.choice(names),
                        "ResourcePatternType": dice.choice([3, 4]), "Principal": dice.choice(["User:alice", "User:*"] * 5 + ["alice"]),
                        "Host": "*", "Operation": dice.choice([2, 3]), "PermissionType": dice.choice([2, 3])} for _ in range(3)]
            self.pair.call("CreateAcls", {"Creations": entries})
        else:
            filters = [{"ResourceTypeFilter": dice.choice([1, 2]), "ResourceNameFilter": dice.choice([None, "orders"]),
                        "PatternTypeFilter": dice.randint(1, 4), "PrincipalFilter": dice.choice([None, "User:alice"]), "HostFilter": None,
                        "Operation": dice.randint(1, 3), "PermissionType": dice.randint(1, 3)} for _ in range(2)]
            self.pair.call("DeleteAcls", {"Filters": filters})
        return True

    def change_quota(self) -> bool:
        dice = self.dice
        kinds = dice.choice([["user"], ["user"], ["client-id"], ["user", "client-id"], ["ip"], ["ip", "user"], ["group"]])
        names = {"ip": ["127.0.0.1"]}
        entity = [{"EntityType": kind, "EntityName": dice.choice([None, *names.get(kind, USERS)])} for kind in kinds]
        keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"]
        # The check is subject to the quotas of all users, so they are high.
        changes = [{"Key": key, "Value": dice.choice([1e6, 2e6] * 3 + [1e6 + 0.5, 0]), "Remove": dice.random() < 0.3}
                   for key in dice.sample(keys, dice.randint(1, 2))]
        self.pair.call("AlterClientQuotas", {"Entries": [{"Entity": entity, "Ops": changes}], "ValidateOnly": self.is_rare()})
        return True

    def change_credentials(self) -> bool:
        dice = self.dice

        def credentials(count: int) -> list[Message]:
            return [{"Name": dice.choice(USERS), "Mechanism": dice.choice([1, 2] * 5 + [0])} for _ in range(count)]
        upsertions = [each | {"Iterations": dice.choice([4096, 8192] * 3 + [4095, 16385]), "Salt": dice.randbytes(16),
                              "SaltedPassword": dice.randbytes(32 * each["Mechanism"])} for each in credentials(dice.randint(0, 2))]
        self.pair.call("AlterUserScramCredentials", {"Deletions": credentials(dice.randint(0, 1)), "Upsertions": upsertions})
        return True

    def update_feature(self) -> bool:
        """The levels that elections depend on change only between histories, and are only validated here."""
        name = self.dice.choice([*FEATURES, "unknown.version"])
        level = self.dice.choice([20, 21, 22, 23, 29, 30, 99] if name == "metadata.version" else [-1, 0, 0, 1, 1, 2, 9])
        if (name, level) == ("share.version", 2):
            # Controllers of millrace support this level of Kafka 4.4.
            level += 1
        update = {"Feature": name, "MaxVersionLevel": level, "UpgradeType": self.dice.choice([UPGRADE, UPGRADE, SAFE_DOWNGRADE, 3, 0])}
        self.pair.call("UpdateFeatures", {"FeatureUpdates": [update], "ValidateOnly": name in ("metadata.version", ELR) or self.is_rare()})
        return True

    def update_kraft_version(self) -> None:
        """Tries both levels with each type of upgrade, also with unknown ones."""
        for level, kind in ((level, kind) for level in (0, 1) for kind in range(5)):
            update = {"Feature": "kraft.version", "MaxVersionLevel": level, "UpgradeType": kind}
            self.pair.call("UpdateFeatures", {"FeatureUpdates": [update]})

    def set_level(self, name: str, level: int) -> None:
        kind = UPGRADE if level >= self.pair.state["features"].get(name, 0) else SAFE_DOWNGRADE
        self.pair.call("UpdateFeatures", {"FeatureUpdates": [{"Feature": name, "MaxVersionLevel": level, "UpgradeType": kind}]})


def is_exchange(partition: Message, wanted: list[int]) -> bool:
    return bool(set(wanted) - set(partition["Replicas"]) and set(partition["Replicas"]) - set(wanted))


# Each step with its weight.
STEPS = {Administrator.create_topic: 9, Administrator.delete_topic: 0.5, Administrator.add_partition: 2, Administrator.configure: 7,
         Administrator.elect: 5, Administrator.reassign: 8, Administrator.replace_reassignment: 0.5, Administrator.cancel_reassignment: 2,
         Administrator.change_acls: 2, Administrator.change_quota: 3, Administrator.change_credentials: 2, Administrator.update_feature: 3}
