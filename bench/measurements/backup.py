"""What a continuous backup costs, and a restore beside `redis-cli --pipe`."""

import json
import shutil
import time
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path
from typing import IO, Any

from harness.checks import DEADLINE_S, expect, require, wait_until
from harness.ports import HOST
from harness.processes import Process

from .load import TimedLoad, fill, titled
from .servers import KEYS, Peer, balanced_cluster, call, command_file, pipe, ports_of, redis, short_strings, sihai
from .tables import Row, say, throughput_table


def of_backup(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nbackup and restore")
    costs = [row for nodes in (1, 3) for row in _costs(binary, folder / f"cost{nodes}", options, nodes)]
    keys, backups, data = KEYS * (1 if options.quick else 10), folder / "backups", folder / "data"
    names = ["one node", *(peer.name for peer in peers)]
    rows, restore_peak = [Row(f"into one node, against --pipe into {name}", 1.0) for name in names], 0
    with command_file(short_strings(keys)) as commands:
        for pair in range(options.pairs):
            with ExitStack() as stack:
                (port,) = sihai(stack, binary, data / "source", 1)
                theirs = [_pipe_seconds(port, commands)]
                if pair == 0:
                    create_seconds, create_peak = _subcommand(binary, folder, port, "backup", "create", backups)
            with ExitStack() as stack:
                (port,) = sihai(stack, binary, data / "target", 1)
                seconds, peak = _subcommand(binary, folder, port, "restore", backups)
                expect("the keys restored", call(port, "DBSIZE"), keys)
            for peer in peers:
                with ExitStack() as stack:
                    theirs.append(_pipe_seconds(redis(stack, data / peer.name, peer), commands))
            shutil.rmtree(data)
            restore_peak = max(restore_peak, peak)
            for row, pipe_seconds in zip(rows, theirs, strict=True):
                row.add(keys / seconds, keys / pipe_seconds)
    note = (
        f"The backups are in a directory on the nodes' disk. `backup create` of {keys:,} short strings took "
        f"{create_seconds:.1f} s and {create_peak >> 20} MiB of memory; `restore` took {restore_peak >> 20} MiB."
    )
    cost_table = throughput_table(costs, "without", "with a continuous backup")
    restore_table = throughput_table(rows, "`redis-cli --pipe`", "`sihai restore`", "keys")
    return ["## Backup and restore", "", *cost_table, "", *restore_table, "", note, ""]


def _costs(binary: Path, folder: Path, options: Namespace, nodes: int) -> list[Row]:
    """One cluster, in turns with and without a continuous backup whose full backup is complete."""

    def status() -> Any:
        return json.loads(call(ports[0], "SIHAI", "STATUS"))["backup"]

    rows = []
    with ExitStack() as stack:
        ports = sihai(stack, binary, folder, 1) if nodes == 1 else ports_of(balanced_cluster(stack, binary, folder))
        fill(ports)
        for pipeline in (1, 16):
            measure = TimedLoad(options.seconds, pipeline, "set", ports)
            rows.append(Row(titled(f"SET, {'one node' if nodes == 1 else 'three nodes'}", pipeline), 0.95))
            for _ in range(options.pairs):
                _subcommand(binary, folder, ports[0], "backup", "start", folder / "backups")
                wait_until("a full backup is complete", lambda: status()["full_ms"], DEADLINE_S, interval_s=0.2)
                first, with_backup, last = status(), measure(), status()
                require(not last["behind"] and last["full_ms"] == first["full_ms"], f"the backup fell behind: {last}")
                _subcommand(binary, folder, ports[0], "backup", "stop")
                rows[-1].add(with_backup, measure())
    return rows


def _subcommand(binary: Path, folder: Path, port: int, *words: str | Path) -> tuple[float, int]:
    """Its seconds, and its peak memory in bytes."""
    begun, peak = time.monotonic(), 0
    with Process([binary, *words, f"--addr={HOST}:{port}"], folder / "subcommands.log") as process:
        while process.is_running():
            peak = process.peak_resident_bytes() or peak
            time.sleep(0.02)
    require(process.child.returncode == 0, f"sihai {words[0]} failed: {process.output()[-500:]}")
    return time.monotonic() - begun, peak


def _pipe_seconds(port: int, commands: IO[bytes]) -> float:
    begun = time.monotonic()
    pipe(port, commands)
    return time.monotonic() - begun
