"""Three nodes with an open console beside the same without, and the console's pages over a million keys."""

import socket
import threading
import time
from argparse import Namespace
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import web
from harness.checks import require
from harness.nodes import start_cluster
from harness.ports import HOST

from .load import CLIENTS, Measure, TimedLoad, in_turns
from .servers import KEYS, ports_of, pour_keys
from .tables import median_cell, ratio_row, say, table, throughput_table

PAGES = ("/", "/terminal", "/keys", "/keys?pattern=absent*", "/databases")


def of_console(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nan open console against none")
    rows = []
    with ExitStack() as stack:
        nodes = start_cluster(stack, folder, 3, binary=binary)
        pour_keys(nodes[0].port)
        for test in ("set", "get"):
            load = TimedLoad(options.seconds, 1, test, ports_of(nodes))
            measures: list[Measure] = [partial(_with_console, nodes[0].http_port, load), load]
            rates = in_turns(options.pairs, measures)
            rows.append(ratio_row(f"{test.upper()}, three nodes, {CLIENTS} clients", 0.98, *rates))
        pages = [_page(nodes[0].http_port, path) for path in PAGES]
    sizes = table([f"page, with {KEYS:,} keys", "HTML, kB", "response, ms"], pages)
    return ["## The console", "", *throughput_table(rows, "without", "with an open console"), "", *sizes, ""]


def _with_console(http_port: int, measure: Measure) -> float:
    """The rate while the Cluster view's event stream is read, as by a browser on another machine."""

    def drain() -> None:
        while stream.recv(1 << 16):
            pass

    with socket.create_connection((HOST, http_port)) as stream:
        stream.sendall(b"GET /cluster/live HTTP/1.1\r\nHost: localhost\r\n\r\n")
        require(stream.recv(1 << 16).startswith(b"HTTP/1.1 200"), "the console doesn't stream")
        reader = threading.Thread(target=drain)
        reader.start()
        try:
            return measure()
        finally:
            stream.shutdown(socket.SHUT_RDWR)
            reader.join()


def _page(http_port: int, path: str) -> list[str]:
    """A page's size, and the median time until it has arrived."""
    times_ms = []
    for _ in range(5):
        begun = time.monotonic()
        body = web.fetch(http_port, path)
        times_ms.append(1000 * (time.monotonic() - begun))
        require(b"card failure" not in body, f"the console doesn't show {path}")
    return [f"`{path}`", f"{len(body) / 1000:,.0f}", median_cell(times_ms)]
