"""Installs the Node.js loads outside the checkout's source."""

import json
import shutil
from pathlib import Path

from harness.processes import run

BENCH = Path(__file__).resolve().parents[1]


def install(source: str, folder: Path, library: str) -> str:
    """Copies a directory of bench/ to `folder`, with its dependencies. Returns the version of `library`."""
    shutil.copytree(BENCH / source, folder, ignore=shutil.ignore_patterns("node_modules"))
    flags = ["--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund"]
    run("npm", "install", "--prefix", folder, *flags, timeout_s=600)
    return str(json.loads((folder / "node_modules" / library / "package.json").read_text())["version"])
