"""A TCP relay on loopback that counts the bytes from its server, and cuts its connections on request."""

import socket
import threading
from contextlib import ExitStack, suppress

from .ports import HOST


class Relay:
    """Forwards the connections to `port` to a server's port, until the stack ends."""

    def __init__(self, stack: ExitStack, server_port: int) -> None:
        self.received_bytes = 0
        self._server_port = server_port
        self._cuts_after: int | None = None
        self._listener = stack.enter_context(socket.create_server((HOST, 0)))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def cut_after(self, count: int) -> None:
        """Closes the connection on which the server's bytes from now on exceed `count`, at exactly that byte."""
        self._cuts_after = self.received_bytes + count

    def has_cut(self) -> bool:
        return self._cuts_after is None

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection((HOST, self._server_port)) as server:
            threading.Thread(target=self._forward, args=[client, server, False], daemon=True).start()
            self._forward(server, client, True)

    def _forward(self, source: socket.socket, sink: socket.socket, is_from_server: bool) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                self.received_bytes += len(data) * is_from_server
                if is_from_server and self._cuts_after is not None and self.received_bytes > self._cuts_after:
                    lost, self._cuts_after = self.received_bytes - self._cuts_after, None
                    sink.sendall(data[:-lost])
                    break
                sink.sendall(data)
        for end in (source, sink):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
