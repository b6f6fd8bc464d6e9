"""Forwards TCP connections, optionally as slowly as a distant network."""

import contextlib
import socket
import threading
import time
import weakref
from collections.abc import Iterator

Address = tuple[str, int]


class Relay:
    """Listens until this process ends. The delay applies in each direction."""

    def __init__(self, address: Address, target: Address, delay_seconds: float = 0) -> None:
        self.clients: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self.lock, self.is_cut = threading.Lock(), False
        threading.Thread(target=self.forward, args=(socket.create_server(address), target, delay_seconds), daemon=True).start()

    def forward(self, listener: socket.socket, target: Address, delay_seconds: float) -> None:
        while True:
            client, _ = listener.accept()
            with self.lock:
                if self.is_cut:
                    client.close()
                    continue
                self.clients.add(client)
            try:
                server = socket.create_connection(target)
            except OSError:
                client.close()
                continue
            for ends in ((client, server), (server, client)):
                threading.Thread(target=copy, args=(*ends, delay_seconds), daemon=True).start()

    @contextlib.contextmanager
    def cut(self) -> Iterator[None]:
        """Disconnects all clients, and lets none through meanwhile."""
        with self.lock:
            self.is_cut = True
            for client in self.clients:
                with contextlib.suppress(OSError):
                    client.shutdown(socket.SHUT_RDWR)
        try:
            yield
        finally:
            self.is_cut = False


def copy(source: socket.socket, sink: socket.socket, delay_seconds: float) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            time.sleep(delay_seconds)
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
