"""Delay, bandwidth and loss between the hosts of `network`, for kernels without netem.

Each host routes its packets for the others into a TUN device, and `carrier` delivers them. The script and its clients
still reach every host over the bridge, as if they were beside it.
"""

import json
import math
import os
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from .checks import DEADLINE_S, Failure, require
from .network import Host, inside, require_namespaces
from .processes import Process

TUN_PATH = "/dev/net/tun"
DEVICE = "tun0"
# Jumbo frames, because the carrier's cost is per packet.
MTU = 9000
READY = "carrying packets"


@dataclass(frozen=True)
class Link:
    """Each direction between two hosts has these for itself, so a round trip takes twice the delay."""

    delay_ms: float = 0
    # Counts whole IP packets.
    bytes_per_s: float = math.inf
    # The share of packets that are dropped at random.
    loss: float = 0
    # A packet that would wait longer for the bandwidth is dropped, as by a router with a full buffer.
    queue_ms: float = 100
    # At most MTU. TCP's slow start takes longer with smaller packets.
    packet_bytes: int = MTU

    def __post_init__(self) -> None:
        is_valid = min(self.delay_ms, self.queue_ms) >= 0 and self.bytes_per_s > 0 and 0 <= self.loss <= 1
        require(is_valid, f"{self} needs times from 0, a bandwidth above 0, and a loss from 0 to 1")


def start_links(stack: ExitStack, directory: Path, hosts: Sequence[Host], link: Link, near: Sequence[Host] = ()) -> Process:
    """Puts `link` between every two hosts that aren't both `near`, once in their life. Returns the carrier."""
    require_links()
    for host in hosts:
        # The device outlives the carrier. Otherwise its routes would end too, and packets would take the bridge.
        host.ip(f"tuntap add {DEVICE} mode tun", f"link set {DEVICE} mtu {link.packet_bytes} txqueuelen 10000")
    # A real link doesn't wait for a core. Where the priority can't be raised, `nice` only warns.
    command = ["nice", "-n", "-10", sys.executable, "-B", "-m", "harness.carrier"]
    command += [json.dumps(asdict(link)), json.dumps(hosts)]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[1])}
    carrier = stack.enter_context(Process(command, directory / "carrier.log", environment))
    carrier.wait_until("the carrier has opened the devices", lambda: READY in carrier.output())
    for host in hosts:
        others = [other for other in hosts if other != host and not (host in near and other in near)]
        routes = [f"route add {other.address} dev {DEVICE} src {host.address} metric 1" for other in others]
        host.ip(f"link set {DEVICE} up", *routes)
    return carrier


def require_links() -> None:
    require_namespaces()
    try:
        os.close(os.open(TUN_PATH, os.O_RDWR))
    except OSError as error:
        raise Failure(f"links need TUN devices ({TUN_PATH}: {error.strerror})") from None


def bound_socket(stack: ExitStack, host: Host, kind: socket.SocketKind = socket.SOCK_DGRAM) -> socket.socket:
    with inside(host.namespace):
        opened = stack.enter_context(socket.socket(type=kind))
    opened.bind((host.address, 0))
    opened.settimeout(DEADLINE_S)
    return opened


def round_trip_ms(one: socket.socket, other: socket.socket) -> float:
    """Between two UDP sockets, on a link without loss."""
    begun = time.monotonic()
    for sender, receiver in ((one, other), (other, one)):
        sender.sendto(b"x", receiver.getsockname())
        try:
            receiver.recv(1)
        except TimeoutError:
            raise Failure(f"no packet reaches {receiver.getsockname()[0]}") from None
    return (time.monotonic() - begun) * 1000
