"""A mirror whose source is behind a proxy that corrupts responses."""

import contextlib
import socket
import socketserver
import struct
import threading
from collections import Counter
from collections.abc import Callable, Iterator

import relay
from check import Context, check, expect

from target import Broker

from . import confluent
from .mirror import OPTIONS, WAIT_SECONDS, Mirror, node, records, write

VICTIM, FLIPPED = b"endangered", b"endangeRed"
SIZE = struct.Struct(">i")


def framed(body: bytes) -> bytes:
    return SIZE.pack(len(body)) + body


# What the proxy sends instead of a response with `VICTIM`. The connection stays open, except after `disconnect`.
FAULTS: dict[str, Callable[[bytes], bytes]] = {
    "flip": lambda body: framed(body.replace(VICTIM, FLIPPED)),
    "stall": lambda body: framed(body)[:-1],
    "disconnect": lambda body: framed(body)[:-1],
    "truncate": lambda body: framed(body[:body.index(VICTIM)]),
    "huge size": lambda body: SIZE.pack((1 << 31) - 1) + body,
    "negative size": lambda body: SIZE.pack(-1) + body,
}


class Proxy(socketserver.ThreadingTCPServer):
    """Replaces the address of the source with its own, so that only the mirror uses it."""

    daemon_threads = True

    def __init__(self, source: Broker) -> None:
        super().__init__((source.host, 0), socketserver.BaseRequestHandler)
        self.source, self.port = source, self.server_address[1]
        self.fault: str | None = None
        self.injected: Counter[str] = Counter()

    def finish_request(self, client: socket.socket, _address: relay.Address) -> None:
        host, port = self.source.host, self.source.port
        with contextlib.suppress(OSError), socket.create_connection((host, port)) as server, server.makefile("rb") as responses:
            threading.Thread(target=relay.copy, args=(client, server, 0), daemon=True).start()
            while len(size := responses.read(SIZE.size)) == SIZE.size:
                body = responses.read(*SIZE.unpack(size)).replace(host.encode() + SIZE.pack(port), host.encode() + SIZE.pack(self.port))
                fault = self.fault if VICTIM in body else None
                if fault:
                    self.injected[fault] += 1
                client.sendall(FAULTS[fault](body) if fault else framed(body))
                if fault == "disconnect":
                    return

    def await_injections(self, count: int) -> None:
        confluent.until(lambda: self.injected[self.fault] >= count, f"{self.fault}: the mirror does not fetch again", WAIT_SECONDS)


@contextlib.contextmanager
def proxied(source: Broker) -> Iterator[Proxy]:
    with Proxy(source) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


@check("mirroring: stalled, corrupt, truncated and huge responses only delay the copy", **OPTIONS)
def corrupt_responses(context: Context) -> None:
    with node(context, "source") as source, node(context, "copy", {"millrace.shards": 1}) as copy, proxied(source) as proxy:
        mirror = Mirror(context, source, copy, {"bootstrap.servers": f"{source.host}:{proxy.port}", "request.timeout.ms": 8000})
        confluent.create(copy, "own")
        confluent.create(source, "orders")
        write(source, "orders", 10)
        mirror.start()
        before = mirror.await_copy("orders")
        for count, fault in enumerate(FAULTS, 1):
            proxy.fault = fault
            write(source, "orders", 10, text=VICTIM.decode())
            proxy.await_injections(1)
            write(copy, "own", 1)
            expect(len(records(copy, "own")) == count, f"{fault}: another topic has lost records")
            # The second fetch shows that the mirror has finished with the first response.
            proxy.await_injections(2)
            expect(records(copy, "orders") == before, f"{fault}: the copy has records of a corrupt response")
            described = mirror.describe()
            expect([it["state"] for it in described["partitions"]] == ["MIRRORING"], f"{fault}: {described}")
        proxy.fault = None
        mirror.await_copy("orders")
        expect(copy.stop() == 0, "the destination does not stop cleanly")
        stored = b"".join(it.read_bytes() for it in copy.data.glob("orders-0/*.log"))
        expect(stored.count(VICTIM) == 10 * len(FAULTS) and FLIPPED not in stored, "the segments have other records than the source")
