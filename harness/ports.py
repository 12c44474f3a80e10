"""Free ports on loopback."""

import contextlib
import random
import socket

from .checks import Failure

HOST = "127.0.0.1"

# Below the ephemeral ports, so that no outgoing connection takes the port of a server that is down. Each is handed out
# once, because it still looks free until its server binds it.
_unused = random.SystemRandom().sample(range(20000, 32000), 12000)


def free_port(count: int = 1) -> int:
    """The first of `count` consecutive ones."""
    while _unused:
        port = _unused.pop()
        with contextlib.ExitStack() as probes, contextlib.suppress(OSError, ValueError):
            for following in range(port + 1, port + count):
                _unused.remove(following)
            for wanted in range(port, port + count):
                probes.enter_context(socket.socket()).bind((HOST, wanted))
            return port
    raise Failure("no free port is left")
