"""Rates with TLS beside those without, and beside the peers' with TLS."""

from argparse import Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from harness.ports import HOST, free_port
from harness.processes import run

from .load import CLIENTS, TimedLoad, TlsPort, fill, in_turns, titled
from .servers import Peer, balanced_cluster, ports_of, redis, sihai
from .tables import ratio_row, say, throughput_table
from .workloads import PLAIN_LOADS

ONE, THREE = "Sihai, one node", "Sihai, three nodes"


def of_tls(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nwith and without TLS")
    own_rows, peer_rows = [], []
    with ExitStack() as stack:
        sides = _start(stack, binary, folder, peers)
        for ports in sides.values():
            fill(ports)
        for name, test, pipeline in PLAIN_LOADS:
            loads = [TimedLoad(options.seconds, pipeline, test, ports) for ports in sides.values()]
            title, rates = titled(name, pipeline), dict(zip(sides, in_turns(options.pairs, loads), strict=True))
            for side in (ONE, THREE, *(peer.name for peer in peers)):
                wanted = 0.8 if side in (ONE, THREE) else None
                own_rows.append(ratio_row(f"{title}: {side}", wanted, rates[side, True], rates[side, False]))
            for peer in peers:
                row = ratio_row(f"{title}: against {peer.name}", 1.0, rates[ONE, True], rates[peer.name, True])
                peer_rows.append(row)
    own, theirs = (
        throughput_table(own_rows, "plain", "TLS"),
        throughput_table(peer_rows, "the peer, TLS", f"{ONE}, TLS"),
    )
    note = (
        f"{CLIENTS} clients, whose own encryption runs on the same cores. Three nodes also use TLS between each other."
    )
    return ["## TLS", "", *own, "", *theirs, "", note, ""]


def _start(stack: ExitStack, binary: Path, folder: Path, peers: Sequence[Peer]) -> dict[tuple[str, bool], list[int]]:
    """The ports of each side, by its name and whether it uses TLS."""
    run(binary, "certs", "--out", folder, "--host", HOST)
    ca = str(folder / "ca.crt")
    pair = ["--tls-cert-file", str(folder / "node.crt"), "--tls-key-file", str(folder / "node.key")]
    # Optional, so that the setup can use plain connections. The nodes still link up with TLS.
    flags = [*pair, "--tls-ca-file", ca, "--tls-mode", "optional"]
    sides = {
        (ONE, True): sihai(stack, binary, folder / "tls1", 1, flags),
        (ONE, False): sihai(stack, binary, folder / "plain1", 1),
        (THREE, True): ports_of(balanced_cluster(stack, binary, folder / "tls3", flags)),
        (THREE, False): ports_of(balanced_cluster(stack, binary, folder / "plain3")),
    }
    for peer in peers:
        port = free_port()
        theirs = [*pair, "--tls-ca-cert-file", ca, "--tls-port", str(port), "--tls-auth-clients", "no"]
        redis(stack, folder / f"{peer.name} TLS", peer, theirs)
        sides[peer.name, True], sides[peer.name, False] = [port], [redis(stack, folder / peer.name, peer)]
    return {(name, tls): [TlsPort(port, ca) if tls else port for port in ports] for (name, tls), ports in sides.items()}
