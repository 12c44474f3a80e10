"""Hosts in network namespaces, on a bridge. Needs root and iproute2.

The namespaces have no names and no route to the machine's network. The kernel removes each with its last user, so even
a script that is killed leaves none behind.
"""

import ctypes
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from .checks import Failure, require
from .processes import run

# Reserved for documentation (RFC 5737).
SUBNET = "192.0.2"
OWN_NAMESPACE = "/proc/thread-self/ns/net"
CLONE_NEWNET = 0x40000000


class Host(NamedTuple):
    """An address on the device `eth0`, and the path of its namespace."""

    address: str
    namespace: str

    @property
    def prefix(self) -> list[str]:
        """A command that executes another on this host."""
        return ["nsenter", f"--net={self.namespace}"]

    def ip(self, *commands: str) -> None:
        run(*self.prefix, "ip", "-batch", "-", stdin="\n".join([*commands, ""]))


def make_hosts(stack: ExitStack, count: int) -> list[Host]:
    """Also moves this thread to the bridge. Until the stack ends, it and what it starts reach only these hosts."""
    require_namespaces()
    bridge = _new_host(stack, count + 1)
    # A bridge without a hardware address of its own changes it as ports are added.
    bridge.ip("link add eth0 address 02:00:00:00:00:01 type bridge")
    hosts = [_new_host(stack, number) for number in range(1, count + 1)]
    for number, host in enumerate(hosts, 1):
        bridge.ip(f"link add host{number} up master eth0 type veth peer eth0 netns {host.namespace}")
    for host in (bridge, *hosts):
        host.ip(f"address add {host.address}/24 dev eth0", "link set eth0 up", "link set lo up")
    stack.enter_context(inside(bridge.namespace))
    return hosts


def require_namespaces() -> None:
    for program, package in (("ip", "iproute2"), ("nsenter", "util-linux")):
        require(shutil.which(program), f"{program} isn't installed (apt-get install {package})")
    with inside(None):
        pass


@contextmanager
def inside(namespace: str | None) -> Iterator[None]:
    """Moves this thread to a namespace, or with None to a new one. A socket stays where it was opened."""
    with open(OWN_NAMESPACE, "rb") as before, open(namespace or OWN_NAMESPACE, "rb") as wanted:
        # Also without a namespace: it fails if the thread would not be allowed to return.
        _call("setns", wanted.fileno(), CLONE_NEWNET)
        if not namespace:
            _call("unshare", CLONE_NEWNET)
        try:
            yield
        finally:
            _call("setns", before.fileno(), CLONE_NEWNET)


def _new_host(stack: ExitStack, number: int) -> Host:
    with inside(None):
        descriptor = os.open(OWN_NAMESPACE, os.O_RDONLY)
    stack.callback(os.close, descriptor)
    return Host(f"{SUBNET}.{number}", f"/proc/{os.getpid()}/fd/{descriptor}")


def _call(function: str, *arguments: int) -> None:
    # The module `os` has these calls only from Python 3.12.
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise Failure(f"network namespaces need root ({function}: {os.strerror(ctypes.get_errno())})")
