"""The last step of a migration: the time from Ctrl-C until `sihai import --follow` has exited."""

import signal
import time
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from harness.checks import expect, wait_until
from harness.nodes import start_cluster
from harness.peers import start_peer
from harness.processes import Process

from .servers import Peer
from .sides import key_count
from .tables import say, table

# The shortest and the longest TTL of each run, in seconds. The TTLs are spread evenly between them.
TTL_RANGES = [(3600, 86_400), (60, 1800), (120, 180)]
FILL_SCRIPT = "for n = 1, ARGV[1] do redis.call('SET', 'session:' .. n, n, 'EX', math.random(ARGV[2], ARGV[3])) end"


def of_migration(binary: Path, folder: Path, options: Namespace, peer: Peer) -> list[str]:
    say(f"\nthe last step of a migration from {peer.name}")
    keys = key_count(options.quick)
    rows = []
    for shortest_s, longest_s in TTL_RANGES:
        seconds = _switch_seconds(binary, folder / str(shortest_s), peer, keys, (shortest_s, longest_s))
        rows.append([f"{shortest_s:,} to {longest_s:,} s", f"{seconds:.2f}"])
    lines = table(["TTLs", "seconds after Ctrl-C"], rows)
    return [f"## The last step of a migration from {peer.name}", "", *lines, "", f"{keys:,} keys, each with a TTL.", ""]


def _switch_seconds(binary: Path, folder: Path, peer: Peer, keys: int, ttl_range: tuple[int, int]) -> float:
    with ExitStack() as stack:
        origin = start_peer(stack, folder / "origin", peer.path, "--repl-diskless-sync-delay", "0")
        [target] = start_cluster(stack, folder / "target", 1, binary=binary, shards=None)
        origin.call("EVAL", FILL_SCRIPT, 0, keys, *ttl_range)
        flags = ["--addr", f"127.0.0.1:{target.port}", "--from", f"redis://127.0.0.1:{origin.port}", "--follow"]
        importer = stack.enter_context(Process([str(binary), "import", *flags], folder / "import.log"))
        importer.wait_for_output("caught up with the origin")
        began = time.monotonic()
        importer.send_signal(signal.SIGINT)
        wait_until("the importer exits", lambda: not importer.is_running(), interval_s=0.005)
        seconds = time.monotonic() - began
        expect("the import has ended in order", "stopped at offset" in importer.output(), True)
        return seconds
