"""Forwards TCP connections, optionally as slowly as a distant network."""

import contextlib
import socket
import threading
import time

Address = tuple[str, int]


def start(address: Address, target: Address, delay_seconds: float = 0) -> None:
    """Listens until this process ends. The delay applies in each direction."""
    threading.Thread(target=forward, args=(socket.create_server(address), target, delay_seconds), daemon=True).start()


def forward(listener: socket.socket, target: Address, delay_seconds: float) -> None:
    while True:
        client, _ = listener.accept()
        try:
            server = socket.create_connection(target)
        except OSError:
            client.close()
            continue
        for ends in ((client, server), (server, client)):
            threading.Thread(target=copy, args=(*ends, delay_seconds), daemon=True).start()


def copy(source: socket.socket, sink: socket.socket, delay_seconds: float) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            time.sleep(delay_seconds)
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
