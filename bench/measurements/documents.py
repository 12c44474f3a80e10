"""One field in the middle of a large JSON document, beside that of a small one, and beside RedisJSON."""

import itertools
import json
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from .load import TimedLoad, in_turns
from .servers import Peer, call, redis, sihai
from .tables import ratio_row, say, throughput_table

# Pipelined, so that the client isn't the limit.
NOTE = "One node, with pipelines of 16. A document is an object of 10 or 10,000 small objects."


def of_documents(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nJSON documents")
    peer = next((peer for peer in peers if peer.name.startswith("Redis")), peers[0])
    by_size, by_server = [], []
    with ExitStack() as stack:
        ports = sihai(stack, binary, folder / "ours", 1)
        if options.json_module:
            ports.append(redis(stack, folder / "theirs", peer, ["--loadmodule", str(options.json_module.resolve())]))
        for port, (key, members) in itertools.product(ports, [("small", 10), ("large", 10_000)]):
            document = {f"m{nth - members // 2}": {"n": nth, "text": "x" * 72} for nth in range(members)}
            call(port, "JSON.SET", key, "$", json.dumps(document))
        cases = [("small", ports[0]), *(("large", port) for port in ports)]
        for name, *rest in [("JSON.GET", "$.m0.n"), ("JSON.SET", "$.m0.n", "7")]:
            loads = [TimedLoad(options.seconds, 16, [name, key, *rest], [port]) for key, port in cases]
            small, large, *theirs = in_turns(options.pairs, loads)
            by_size.append(ratio_row(f"{name} of one field", 0.8, large, small))
            by_server += [ratio_row(f"{name} of one field in 1 MB", None, large, rates) for rates in theirs]
    lines = ["## JSON documents", "", *throughput_table(by_size, "in 1 kB", "in 1 MB"), ""]
    if by_server:
        lines += [*throughput_table(by_server, f"{peer.name} with RedisJSON"), ""]
    return [*lines, NOTE, ""]
