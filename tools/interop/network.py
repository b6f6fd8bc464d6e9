"""A network in which each node has its own address, so that links between nodes can be cut, also in one direction only."""

import subprocess

import namespaces
from loop_disk import run

# No device has this hardware address, so packets to it vanish without an error, as in a broken network.
NOWHERE = "02:00:00:00:ff:ff"


class Network:
    """Network namespaces that are connected by a bridge. This process moves to a namespace of its own, so its clients are part of
    the network, and nothing is left when the process and its children have exited."""

    # The address of this process and its clients.
    CLIENTS = "10.9.0.1"

    def __init__(self):
        self.namespaces = {self.CLIENTS: []}
        namespaces.enter_network()
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "address", "add", f"{self.CLIENTS}/24", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")

    def add_host(self):
        """Returns the address of a new host, and the command prefix that runs a program there."""
        number = len(self.namespaces) + 1
        # A process keeps the namespace while the node is stopped.
        holder = subprocess.Popen(["sleep", "infinity"], preexec_fn=namespaces.enter_network)
        address, inside = f"10.9.0.{number}", ["nsenter", "--target", str(holder.pid), "--net"]
        run("ip", "link", "add", f"host{number}", "type", "veth", "peer", "name", "bridge", "netns", holder.pid)
        run("ip", "link", "set", f"host{number}", "master", "bridge", "up")
        run(*inside, "ip", "address", "add", f"{address}/24", "dev", "bridge")
        run(*inside, "ip", "link", "set", "bridge", "up")
        run(*inside, "ip", "link", "set", "lo", "up")
        self.namespaces[address] = inside
        return address, inside

    def cut(self, sender, receiver):
        """Drops all packets from one address to another."""
        run(*self.namespaces[sender], "ip", "neighbour", "replace", receiver, "lladdr", NOWHERE, "dev", "bridge", "nud", "permanent")

    def mend(self):
        """Repairs all links."""
        for inside in self.namespaces.values():
            run(*inside, "ip", "neighbour", "flush", "dev", "bridge", "nud", "permanent")
