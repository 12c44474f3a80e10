"""What was measured, and where."""

import os
import platform
import re
import shutil
from collections.abc import Sequence
from pathlib import Path

from harness.checks import Failure
from harness.processes import run

from .servers import Peer

ROOT = Path(__file__).resolve().parents[2]


def commit() -> str:
    try:
        return run("git", "-C", ROOT, "describe", "--always", "--dirty", "--exclude=*")
    except (Failure, OSError):
        return "unknown"


def machine(folder: Path) -> str:
    model = re.search(r"model name\s*:\s*(.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    filesystem = run("df", "--output=fstype", folder).split()[-1]
    processor = f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()})"
    return f"{processor}, {memory_gib:.0f} GiB, Linux {platform.release()}, {filesystem}"


def version(program: str | Path) -> str:
    """The first version number that it prints."""
    found = re.search(r"\d+\.\d+\.\d+", run(program, "--version"))
    return found[0] if found else "of unknown version"


def find_peers(paths: Sequence[str] | None) -> list[Peer]:
    """The servers at `paths`, or else the newest Redis and the newest Valkey on PATH."""
    names = ("redis-server", "valkey-server")
    installed = (shutil.which(name, path=folder) for folder in os.get_exec_path() for name in names)
    found = {}
    for path in paths or filter(None, installed):
        program = shutil.which(path)
        said = re.match(r"(\w+) server v=([\d.]+)", run(program, "--version")) if program else None
        if not program or not said:
            raise Failure(f"{path} is no redis-server or valkey-server")
        product, number = said.groups()
        found[product, tuple(map(int, number.split(".")))] = Peer(f"{product} {number}", os.path.abspath(program))
    ordered = sorted(found.items())
    if paths:
        return [peer for _, peer in ordered]
    return list({product: peer for (product, _), peer in ordered}.values())
