"""The migration runbook on a cluster with SASL_SSL and ACLs."""

from check import FRESH, check, expect
from cluster import Cluster
from credentials import Authority

from . import confluent, sigkill
from .cluster import PARTITIONS, REPLICAS, SETTINGS, TOPIC, compare_replicas, wait_in_sync
from .secured import AUTHORIZER, Login, allow_own_names, jaas, password, set_password

# ACLs allow this user the topic of the same name.
USER = TOPIC


def secure(cluster, authority):
    """Brokers log in to each other with PLAIN, and to the controllers with their certificate."""
    cluster.overrides |= {
        **AUTHORIZER, **authority.issue("node").settings("PKCS12"), **authority.trust, "super.users": "User:admin;User:CN=node,O=Tests",
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SSL", "listener.name.controller.ssl.client.auth": "required"}
    for broker in cluster.brokers.values():
        broker.overrides = {
            "listeners": f"SASL_SSL://{broker.bootstrap}", "inter.broker.listener.name": "SASL_SSL",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512", "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": jaas("SCRAM-SHA-512"),
            "listener.name.sasl_ssl.plain.sasl.jaas.config":
                jaas("PLAIN", username="admin", password=password("admin"), user_admin=password("admin"))}


def expect_denial(application, broker):
    """Creating a topic is forwarded to the controller, which must see the principal of the client."""
    from confluent_kafka.admin import AdminClient, NewTopic
    client = AdminClient({**application, "log_level": 2})
    error = client.create_topics([NewTopic("forbidden", 1, 1)])["forbidden"].exception(60)
    expect("TOPIC_AUTHORIZATION_FAILED" in str(error), f"broker {broker.id} as {broker.kind}: a topic without an ACL: {error}")


@check("security: the brokers of a cluster with SASL_SSL and ACLs are replaced by millrace, and back", needs=("venv", "jars", "openssl"),
       stage=FRESH, targets=("millrace",), seconds=900, long=True)
def migration(context):
    from confluent_kafka import Producer
    authority = Authority(context.work / "authority")
    cluster = context.broker = Cluster(context.work, "kafka", controllers=1, overrides={**SETTINGS, "broker.session.timeout.ms": 18_000})
    secure(cluster, authority)
    administrator, application = (Login(cluster.bootstrap, "SASL_SSL", mechanism, user, password(user), str(authority.certificate)).librdkafka()
                                  for mechanism, user in (("PLAIN", "admin"), ("SCRAM-SHA-512", USER)))
    # All clients of that module have these settings, in the process of this check.
    confluent.QUIET.update(administrator)
    with cluster:
        client, sent, failed = confluent.admin(context), [], []
        # The ports of Kafka's brokers are open before they serve clients.
        client.list_topics(timeout=240)
        confluent.until(lambda: len(client.list_topics(timeout=60).brokers) == REPLICAS, "brokers are missing", 240)
        set_password(client, "SCRAM-SHA-512", USER)
        allow_own_names(client, [USER])
        confluent.create(context, TOPIC, PARTITIONS, replicas=REPLICAS)
        wait_in_sync(context, "start", 120, answers=6)
        producer = Producer({**application, **sigkill.RECONNECT, "enable.idempotence": True, "log_level": 2, "message.timeout.ms": 600_000})

        def send():
            for _ in range(10 * PARTITIONS):
                sent.append(str(len(sent)).encode())
                producer.produce(TOPIC, sent[-1], partition=len(sent) % PARTITIONS, callback=lambda error, _: error and failed.append(error))

        brokers = list(cluster.brokers.values())
        for broker, kind in [*((broker, "millrace") for broker in brokers), (brokers[0], "kafka")]:
            send()
            expect(broker.stop(120) in (0, 143), f"SIGTERM:\n{broker.log_tail()}")
            send()
            broker.kind = kind
            broker.start()
            wait_in_sync(context, f"broker {broker.id} as {kind}", 240, answers=3)
            expect(producer.flush(120) == 0 and not failed, f"broker {broker.id} as {kind}: {failed[:1] or 'records are left'}")
            expect_denial(application, broker)
        found = [[value for _, value in records] for records in confluent.read_partitions(context, TOPIC, PARTITIONS)]
        expect(found == [sent[(number - 1) % PARTITIONS::PARTITIONS] for number in range(PARTITIONS)], "records are lost, repeated or reordered")
        cluster.stop()
        compare_replicas(context, cluster)
