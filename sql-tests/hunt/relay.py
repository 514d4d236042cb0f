"""A TCP relay in front of a node, with which the network can be cut without root's rights."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress


class Relay:
    def __init__(self, port: int, target: int) -> None:
        self.listener, self.target = socket.create_server(("127.0.0.1", port)), target
        # Takes the port that a connection comes from. While it answers `True`, that connection's bytes wait.
        self.is_cut: Callable[[int], bool] = lambda _: False
        self.healed = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self, is_cut: Callable[[int], bool]) -> None:
        self.healed.clear()
        self.is_cut = is_cut

    def heal(self) -> None:
        self.is_cut = lambda _: False
        self.healed.set()

    def close(self) -> None:
        self.heal()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                caller, (_, port) = self.listener.accept()
                threading.Thread(target=self.serve, args=(caller, port), daemon=True).start()

    def serve(self, caller: socket.socket, port: int) -> None:
        with suppress(OSError), caller, socket.create_connection(("127.0.0.1", self.target)) as node:
            threading.Thread(target=self.copy, args=(node, caller, port), daemon=True).start()
            self.copy(caller, node, port)

    def copy(self, source: socket.socket, sink: socket.socket, port: int) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if self.is_cut(port):
                    self.healed.wait()
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
