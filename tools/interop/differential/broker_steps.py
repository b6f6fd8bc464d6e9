"""Plays the brokers of a cluster for a pair of controllers: they start, report their replicas, lose disks, shut down and crash."""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from check import expect

from .controller_pair import ControllerPair, broker_epoch, is_moving, topic_id
from .metadata_log import MetadataLog
from .probe import WAIT_SECONDS, exchange
from .schemas import Message

SESSION_SECONDS = 1
BROKER_IDS = range(1, 6)
DUPLICATE_BROKER_REGISTRATION = 101
LOST_DIRECTORY = f"{2:032x}"
FEATURES = {"metadata.version": (7, 30), "kraft.version": (0, 1), "eligible.leader.replicas.version": (0, 1), "group.version": (0, 1),
            "transaction.version": (0, 2), "share.version": (0, 1), "streams.version": (0, 1)}


class Stalled(Exception):
    """The machine has delayed the heartbeats for so long that a session may have expired on one controller only."""


@dataclass
class Process:
    """A running broker. It keeps repeating its last heartbeat."""

    id: int
    registration: Message
    wants_fence: bool = True
    wants_shutdown: bool = False
    failed: list[str] = field(default_factory=list)
    cordoned: list[str] | None = None

    @property
    def online(self) -> list[str]:
        return [each for each in self.registration["LogDirs"] if each not in self.failed]

    def heartbeat(self) -> Message:
        return {"BrokerId": self.id, "BrokerEpoch": broker_epoch(self.id), "CurrentMetadataOffset": lambda log: log.end - 1,
                "WantFence": self.wants_fence, "WantShutDown": self.wants_shutdown, "OfflineLogDirs": self.failed,
                "CordonedLogDirs": self.cordoned}


class Brokers:
    """The methods in `STEPS` choose their arguments at random, and return False if they do not apply in the current state."""

    def __init__(self, pair: ControllerPair, dice: random.Random, cluster_id: str, port: int) -> None:
        self.pair, self.dice, self.cluster_id, self.port = pair, dice, cluster_id, port
        self.running: dict[int, Process] = {}
        # Brokers that have stopped since the last crash, so that their sessions may not have expired yet.
        self.stopping: set[int] = set()
        self.last_heartbeats = time.monotonic()
        self.resets = 0

    def directories(self, broker: int) -> list[str]:
        """The first broker has one log directory, and the others have two. Each reset replaces them."""
        return [f"{self.resets:028x}{broker:02x}{index:02x}" for index in range(min(broker, 2))]

    def is_active(self, broker: int) -> bool:
        found = self.pair.state["brokers"].get(str(broker))
        return bool(found) and not found["Fenced"] and not found["InControlledShutdown"]

    def choose(self, condition: Callable[[Process], object] = lambda _: True) -> Process | None:
        found = [each for each in self.running.values() if not each.wants_shutdown and condition(each)]
        return self.dice.choice(found) if found else None

    def partitions(self) -> list[tuple[str, int, Message]]:
        topics = sorted(self.pair.state["topics"].items())
        return [(name, int(index), partition) for name, topic in topics for index, partition in sorted(topic.items())]

    def send_heartbeats(self, is_compared: bool = True) -> None:
        began = time.monotonic()
        for process in list(self.running.values()):
            if not is_compared:
                self.pair.send("BrokerHeartbeat", process.heartbeat())
            elif self.pair.call("BrokerHeartbeat", process.heartbeat())["ShouldShutDown"]:
                self.stop(process)
        self.pair.catch_up()
        self.check_sessions()
        self.last_heartbeats = began

    def are_heartbeats_due(self) -> bool:
        return time.monotonic() - self.last_heartbeats >= SESSION_SECONDS / 5

    def check_sessions(self) -> None:
        if time.monotonic() - self.last_heartbeats >= SESSION_SECONDS:
            raise Stalled

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while not condition():
            expect(time.monotonic() < deadline, what)
            time.sleep(SESSION_SECONDS / 10)
            self.send_heartbeats(is_compared=False)

    def report(self, process: Process) -> None:
        """Sends a heartbeat that changes the registration. Kafka then forgets the offset of the broker, so a second one follows."""
        for _ in range(2):
            self.pair.call("BrokerHeartbeat", process.heartbeat())

    def stop(self, process: Process) -> None:
        del self.running[process.id]
        self.stopping.add(process.id)

    def registration(self, broker: int) -> Message:
        features = [{"Name": name, "MinSupportedVersion": low, "MaxSupportedVersion": high} for name, (low, high) in FEATURES.items()]
        return {"BrokerId": broker, "ClusterId": self.cluster_id, "IncarnationId": self.dice.randbytes(16).hex(), "Features": features,
                "Listeners": [{"Name": "PLAINTEXT", "Host": "127.0.0.1", "Port": self.port}], "Rack": self.dice.choice([None, "a", "b"]),
                "LogDirs": self.directories(broker)}

    def launch(self, broker: int, is_clean: bool) -> None:
        process = Process(broker, self.registration(broker))
        self.pair.requests.append(f"broker {broker} registers, after a clean shutdown: {is_clean}")
        for log in self.pair.logs:
            own = process.registration | {"PreviousBrokerEpoch": broker_epoch(broker)(log) if is_clean else -1}

            def is_registered(log: MetadataLog = log, own: Message = own) -> bool:
                code = exchange(log.connection, "BrokerRegistration", own)["ErrorCode"]
                expect(code in (0, DUPLICATE_BROKER_REGISTRATION), f"broker {broker} cannot register: error {code}")
                return not code
            self.wait(is_registered, f"the session of broker {broker} does not expire")
        self.running[broker] = process
        self.pair.catch_up()
        self.report(process)

    def reset(self) -> None:
        """Begins again with unfenced brokers and no topics, whatever the controllers have."""
        self.running, self.stopping, self.resets = {}, set(), self.resets + 1
        self.pair.catch_up()
        self.pair.delete_topics({name for log in self.pair.logs for name in log.state["topics"]})
        for broker in BROKER_IDS:
            self.pair.send("UnregisterBroker", {"BrokerId": broker})
        self.pair.forget_step()
        self.last_heartbeats = time.monotonic()
        for broker in BROKER_IDS:
            self.launch(broker, is_clean=False)
            self.running[broker].wants_fence = False
            self.report(self.running[broker])

    def crash(self) -> None:
        """A broker falls silent until its session has expired."""
        if process := self.choose(lambda each: not each.wants_fence):
            self.stop(process)
            self.wait(lambda: all(log.state["brokers"][str(process.id)]["Fenced"] for log in self.pair.logs),
                      f"broker {process.id} is not fenced")
            # A controlled shutdown may have waited for this broker.
            self.send_heartbeats(is_compared=False)
        self.stopping.clear()

    def start(self) -> bool:
        stopped = [each for each in BROKER_IDS if each not in self.running and each not in self.stopping]
        if stopped:
            self.launch(self.dice.choice(stopped), is_clean=self.dice.random() < 0.5)
        return bool(stopped)

    def unfence(self) -> bool:
        if process := self.choose(lambda each: each.wants_fence):
            process.wants_fence = False
            behind = {"CurrentMetadataOffset": lambda log: broker_epoch(process.id)(log) - 1}
            self.pair.call("BrokerHeartbeat", process.heartbeat() | behind)
            self.report(process)
        return bool(process)

    def fence(self) -> bool:
        if process := self.choose(lambda each: not each.wants_fence):
            process.wants_fence = True
            self.report(process)
        return bool(process)

    def shut_down(self) -> bool:
        if process := self.choose(lambda _: len(self.running) > 3):
            process.wants_shutdown = True
            self.report(process)
        return bool(process)

    def unregister(self) -> bool:
        broker = self.dice.choice([*BROKER_IDS, 9])
        self.pair.call("UnregisterBroker", {"BrokerId": broker})
        self.running.pop(broker, None)
        self.stopping.discard(broker)
        return True

    def register_again(self) -> bool:
        """The same process registers again, or another one with its id, or one with an invalid registration."""
        if not (process := self.choose()):
            return False
        new = self.registration(9)
        requests = [process.registration | {"LogDirs": process.online}, self.registration(process.id), new | {"ClusterId": "other"},
                    new | {"LogDirs": self.dice.choice([[], [LOST_DIRECTORY], new["LogDirs"] * 2, process.online])},
                    new | {"Features": self.dice.choice([new["Features"][:1], new["Features"][1:]])}, new | {"IsMigratingZkBroker": True}]
        self.pair.call("BrokerRegistration", self.dice.choice(requests))
        self.pair.send("UnregisterBroker", {"BrokerId": 9})
        self.pair.catch_up()
        self.report(process)
        return True

    def fail_directory(self) -> bool:
        """Kafka's controller resigns if the directory had a partition that was deleted while its ISR was empty."""
        abandoned = self.pair.kafka.abandoned
        if process := self.choose(lambda each: len(each.online) > 1 and not each.cordoned and abandoned.isdisjoint(each.online)):
            process.failed = [self.dice.choice(process.online)]
            self.report(process)
        return bool(process)

    def cordon(self) -> bool:
        if process := self.choose():
            process.cordoned = self.dice.sample(process.online, self.dice.randint(0, 1))
            self.report(process)
        return bool(process)

    def sender(self, broker: int) -> Message:
        """Now and then, a request comes from the previous process of a broker."""
        return {"BrokerId": broker, "BrokerEpoch": broker_epoch(broker, age=self.dice.random() < 0.05)}

    def allocate_producer_ids(self) -> bool:
        self.pair.call("AllocateProducerIds", self.sender(self.dice.choice(BROKER_IDS)))
        return True

    def send_stale_heartbeat(self) -> bool:
        broker = self.dice.choice([*BROKER_IDS, 9])
        self.pair.call("BrokerHeartbeat", {"BrokerId": broker, "BrokerEpoch": broker_epoch(broker, age=1), "WantFence": True})
        return True

    def assign_directory(self) -> bool:
        if not (partitions := self.partitions()):
            return False
        name, index, partition = self.dice.choice(partitions)
        broker = self.dice.choice(partition["Replicas"] * 4 + [*BROKER_IDS])
        topic = {"TopicId": topic_id(self.dice.choice([name] * 20 + ["unknown"])),
                 "Partitions": [{"PartitionIndex": self.dice.choice([index] * 20 + [99])}]}
        directory = self.dice.choice(self.directories(broker) * 10 + [LOST_DIRECTORY])
        # Kafka derives both of its changes from the old state, and could complete a reassignment in between.
        if is_moving(partition) and directory not in self.pair.state["brokers"].get(str(broker), {}).get("LogDirs", ()):
            return False
        self.pair.call("AssignReplicasToDirs", self.sender(broker) | {"Directories": [{"Id": directory, "Topics": [topic]}]})
        return True

    def alter_partition(self) -> bool:
        """A leader changes its in-sync replicas. One request in four has a mistake."""
        if not (led := [each for each in self.partitions() if each[2]["Leader"] >= 0]):
            return False
        dice, (name, index, partition) = self.dice, self.dice.choice(led)
        leader, share = partition["Leader"], dice.choice([0.4, 1, 1])
        isr = [each for each in partition["Replicas"] if each == leader or self.is_active(each) and dice.random() < share]
        dice.shuffle(isr)
        change = {"PartitionIndex": index, "LeaderEpoch": partition["LeaderEpoch"], "PartitionEpoch": partition["PartitionEpoch"],
                  "NewIsr": isr, "Sender": leader, "Topic": name, "Restarted": None}
        mistakes = [{epoch: partition[epoch] + error} for epoch in ("LeaderEpoch", "PartitionEpoch") for error in (-1, 1)]
        mistakes += [{"NewIsr": wrong} for wrong in (isr[1:], [*isr, dice.choice(BROKER_IDS)], partition["Replicas"])]
        mistakes += [{"PartitionIndex": 99}, {"Topic": "unknown"}, {"Sender": dice.choice(BROKER_IDS)}, {"Restarted": dice.choice(isr)},
                     {"LeaderRecoveryState": 1}, {"LeaderRecoveryState": 1, "NewIsr": [leader]}]
        change |= dice.choice(mistakes) if dice.random() < 0.25 else {}
        sender, name, restarted = (change.pop(key) for key in ("Sender", "Topic", "Restarted"))
        change["NewIsrWithEpochs"] = [{"BrokerId": each, "BrokerEpoch": broker_epoch(each, each == restarted)} for each in change["NewIsr"]]
        request = self.sender(sender) | {"Topics": [{"TopicId": topic_id(name), "Partitions": [change]}]}
        self.pair.call("AlterPartition", request, version=dice.choice([2, 3, 3, 3]))
        return True


# Each step with its weight.
STEPS = {Brokers.start: 10, Brokers.unfence: 14, Brokers.fence: 9, Brokers.shut_down: 1.5, Brokers.unregister: 1.5,
         Brokers.register_again: 3, Brokers.fail_directory: 1, Brokers.cordon: 1, Brokers.allocate_producer_ids: 1,
         Brokers.send_stale_heartbeat: 1, Brokers.assign_directory: 8, Brokers.alter_partition: 30}
