"""Event-driven services: two services handle every order, each in its own consumer group and at its own pace."""

from common import Event, Service, Topic, pause, run, say

ORDERS = [("ada", 2, "mugs"), ("ben", 1, "teapots"), ("cleo", 4, "spoons"), ("ada", 3, "spoons"), ("eva", 6, "mugs")]
stock = {"mugs": 50, "spoons": 80, "teapots": 10}


def reserve(order: Event) -> None:
    stock[order["item"]] -= order["quantity"]
    say(f"inventory      reserved order {order['id']}, {order['item']} left: {stock[order['item']]}")


def confirm(order: Event) -> None:
    pause(1.5)  # The mail server is slow, which delays neither orders nor the inventory.
    say(f"notifications  confirmed order {order['id']} to {order['customer']}")


def main() -> None:
    topic = Topic("example-orders", partitions=3)
    services = [Service(topic, "example-inventory", reserve), Service(topic, "example-notifications", confirm)]
    for service in services:
        service.wait_until_assigned()

    for number, (customer, quantity, item) in enumerate(ORDERS, start=1):
        say(f"orders         published order {number} of {customer}, {item}: {quantity}")
        topic.publish(customer, {"id": number, "customer": customer, "quantity": quantity, "item": item})
        pause(0.8)

    for service in services:
        service.wait_until_caught_up()
    say("\nin stock: " + ", ".join(f"{count} {item}" for item, count in stock.items()))


if __name__ == "__main__":
    run(main)
