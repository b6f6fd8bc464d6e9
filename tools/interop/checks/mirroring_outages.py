"""Mirrors of a source whose brokers know only a part of the truth."""

from check import Context, check, expect
from cluster import Cluster

from . import confluent
from .mirror import OPTIONS, SETTINGS, WAIT_SECONDS, Mirror, node, records, write
from .mirroring import begin_transaction, committed


def two_brokers(context: Context) -> Cluster:
    overrides = SETTINGS | {"offsets.topic.replication.factor": 1, "offsets.topic.num.partitions": 1, "min.insync.replicas": 1}
    return Cluster(context.work / "source", brokers=2, controllers=1, overrides=overrides, controller_kind="millrace")


def leader_of(side: object, topic: str) -> int:
    return confluent.admin(side).list_topics(topic, WAIT_SECONDS).topics[topic].partitions[0].leader


@check("mirroring: a deposed leader of the source fails no partition", **OPTIONS | {"long": True})
def deposed_leader(context: Context) -> None:
    with two_brokers(context) as source, node(context, "copy") as copy:
        mirror = Mirror(context, source, copy, {"request.timeout.ms": 3000})
        confluent.create(source, "orders", replicas=2)
        write(source, "orders", 10)
        mirror.start()
        mirror.await_copy("orders")
        deposed = source.brokers[leader_of(source, "orders")]
        successor, others = source.brokers[3 - deposed.id], [it for it in source.nodes if it is not deposed]
        deposed.freeze()
        confluent.until(lambda: leader_of(successor, "orders") == successor.id, "no new leader", WAIT_SECONDS)
        write(successor, "orders", 10)
        confluent.until(lambda: len(records(copy, "orders")) == 20, "the mirror does not find the new leader", WAIT_SECONDS)
        copy.kill()
        for other in others:
            other.freeze()
        deposed.resume()
        copy.start()
        mirror.await_text("its replicas do not confirm that it leads")
        for other in others:
            other.resume()
        write(source, "orders", 10)
        mirror.await_copy("orders")


@check("mirroring: a planned switch waits for an offline coordinator, offsets in a transaction, and paused new topics", **OPTIONS)
def hidden_offsets(context: Context) -> None:
    from confluent_kafka import TopicPartition
    with two_brokers(context) as source, node(context, "copy") as copy:
        def expect_wait(text: str) -> None:
            confluent.until(lambda: text in mirror.command("--stop", "--timeout", 1500, code=1), f"no wait for `{text}`", WAIT_SECONDS)
        mirror = Mirror(context, source, copy)
        confluent.create(source, "orders", replicas=2)
        write(source, "orders", 10)
        committed(source, "billing", 1)
        mirror.start()
        confluent.until(lambda: committed(copy, "billing") == 1, "the offset is not copied", WAIT_SECONDS)
        coordinator = source.brokers[leader_of(source, "__consumer_offsets")]
        coordinator.stop()
        expect_wait("the coordinator of group billing: COORDINATOR_NOT_AVAILABLE")
        expect_wait("__consumer_offsets has no leader")
        coordinator.start()
        producer, group = begin_transaction(source, "billing", []), confluent.consumer(source, "billing")
        producer.send_offsets_to_transaction([TopicPartition("orders", 0, 9)], group.consumer_group_metadata(), WAIT_SECONDS)
        expect_wait("or an open transaction")
        producer.commit_transaction(WAIT_SECONDS)
        mirror.command("--pause")
        mirror.command("--resume", "--topics", "orders")
        confluent.create(source, "late")
        expect_wait("cannot mirror topic late: new topics are paused")
        mirror.command("--resume")
        expect("2 topic(s) accept writes" in mirror.switch(), "the new topic is missing")
        expect(committed(copy, "billing") == 9, "the group would repeat records")
