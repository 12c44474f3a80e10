"""What a node and a peer have in common."""

import os
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self

from .checks import DEADLINE_S
from .network import Host
from .ports import HOST
from .processes import Process
from .resp import Client, ReplyError, Word


class Server:
    """A process that speaks RESP, and keeps its port and directory across restarts. Its log is `DIRECTORY.log`."""

    password: str | None = None

    def __init__(
        self, stack: ExitStack, directory: Path, port: int, command: Sequence[str | Path], host: Host | None = None
    ) -> None:
        self.directory, self.port = directory, port
        self.address = host.address if host else HOST
        self._command = [*host.prefix, *command] if host else command
        self._client: Client | None = None
        directory.mkdir(parents=True, exist_ok=True)
        self.start()
        stack.callback(self.kill)

    def start(self) -> None:
        self._disconnect()
        # A node would take such variables as flags.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SIHAI")}
        self.process = Process(self._command, Path(f"{self.directory}.log"), environment)

    def kill(self) -> None:
        self.process.kill()
        self._disconnect()

    def is_ready(self) -> bool:
        try:
            self.ask("DBSIZE")
        except (OSError, ReplyError):
            return False
        return True

    def ready(self, timeout_s: float = DEADLINE_S) -> Self:
        """Waits until it is ready."""
        self.process.wait_until(f"{self.directory.name} is ready", self.is_ready, timeout_s)
        return self

    def connect(self, *, text: bool = False, timeout_s: float = DEADLINE_S) -> Client:
        client = Client(self.port, text=text, timeout_s=timeout_s, host=self.address)
        if self.password:
            client("AUTH", self.password)
        return client

    @property
    def call(self) -> Client:
        """A connection that lasts until the server is killed or started again."""
        self._client = self._client or self.connect()
        return self._client

    def ask(self, *words: Word) -> Any:
        """The decoded reply to one command on a new connection."""
        with self.connect(text=True) as client:
            return client(*words)

    def log(self) -> str:
        return self.process.output()

    def _disconnect(self) -> None:
        if self._client:
            self._client.close()
            self._client = None
