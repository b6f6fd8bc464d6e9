"""Notifications: alerts arrive faster than one consumer delivers them, so a second one joins. Each user's alerts stay in order."""

from collections import defaultdict

from common import Event, Service, Topic, pause, run, say

# The default partitioner gives each of these keys its own partition.
USERS = ["ada", "ben", "cleo", "eva"]
delivered: defaultdict[str, list[int]] = defaultdict(list)


def start_consumer(topic: Topic, number: int) -> Service:
    def deliver(alert: Event) -> None:
        pause(1 / 3)  # A consumer delivers three alerts per second.
        delivered[alert["user"]].append(alert["number"])
        say(f"    consumer {number} delivered alert {alert['number']} to {alert['user']}")

    consumer = Service(topic, "example-alert-delivery", deliver)
    consumer.wait_until_assigned()
    say(f"consumer {number} has joined the group")
    return consumer


def show_lag(consumer: Service) -> None:
    lag = consumer.lag()
    say(f"lag {lag:>2} {'#' * min(60, lag)}".rstrip())


def main() -> None:
    topic = Topic("example-alerts", partitions=len(USERS))
    first = start_consumer(topic, 1)
    # Alerts that an interrupted run has left are delivered first, and not counted.
    first.wait_until_caught_up()
    delivered.clear()

    # Four alerts arrive per second.
    for number in range(1, 15):
        for user in USERS:
            topic.publish(user, {"user": user, "number": number})
        show_lag(first)
        if number == 8:
            # The group moves two partitions to the new member, which continues at their committed offsets.
            start_consumer(topic, 2)
        pause(1)

    first.wait_until_caught_up()
    show_lag(first)
    say("\nthe order of delivery:")
    for user, numbers in sorted(delivered.items()):
        say(f"{user:<5}" + "".join(f"{number:>3}" for number in numbers))


if __name__ == "__main__":
    run(main)
