"""The process that carries IPv4 packets between the hosts' TUN devices. `links` starts it.

Its arguments are a link and the hosts, as JSON. Packets from one host to another keep their order, and never arrive
early. On a busy machine they arrive late.
"""

import fcntl
import heapq
import itertools
import json
import os
import random
import select
import socket
import struct
import sys
import time
from typing import NoReturn

from .links import DEVICE, MTU, READY, TUN_PATH, Link
from .network import Host, inside

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
IPV4_DESTINATION = slice(16, 20)
# Bounds the memory where the bandwidth doesn't.
PACKETS_IN_FLIGHT_MAX = 50_000


class Direction:
    """One direction of the link between two hosts."""

    def __init__(self, link: Link, seed: int) -> None:
        self._link, self._random = link, random.Random(seed)
        self._busy_until = 0.0

    def arrival(self, now: float, size: int) -> float | None:
        """When a packet that is sent now arrives, or None if it is dropped."""
        link, start = self._link, max(now, self._busy_until)
        if start - now > link.queue_ms / 1000:
            return None
        self._busy_until = start + size / link.bytes_per_s
        return None if self._random.random() < link.loss else self._busy_until + link.delay_ms / 1000


def carry(link: Link, hosts: list[Host]) -> NoReturn:
    by_address = {socket.inet_aton(host.address): _open_device(host) for host in hosts}
    devices = list(by_address.values())
    directions = {pair: Direction(link, seed) for seed, pair in enumerate(itertools.permutations(devices, 2))}
    # A heap of arrival time, sequence number, device and packet.
    in_flight: list[tuple[float, int, int, bytes]] = []
    sequence = itertools.count()
    print(READY, flush=True)
    while True:
        timeout_s = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        # poll and epoll would round the timeout up to a millisecond.
        for source in select.select(devices, [], [], timeout_s)[0]:
            packet = os.read(source, MTU)
            # The kernel also sends IPv6 router solicitations.
            target = by_address.get(packet[IPV4_DESTINATION]) if packet[0] >> 4 == 4 else None
            if target is None or len(in_flight) >= PACKETS_IN_FLIGHT_MAX:
                continue
            if (arrival := directions[source, target].arrival(time.monotonic(), len(packet))) is not None:
                heapq.heappush(in_flight, (arrival, next(sequence), target, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, _, target, packet = heapq.heappop(in_flight)
            os.write(target, packet)


def _open_device(host: Host) -> int:
    with inside(host.namespace):
        device = os.open(TUN_PATH, os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    return device


if __name__ == "__main__":
    carry(Link(**json.loads(sys.argv[1])), [Host(*host) for host in json.loads(sys.argv[2])])
