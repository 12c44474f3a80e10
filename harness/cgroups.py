"""Memory caps that the kernel enforces: cgroups, which include the page cache and need root, and `ulimit -d`."""

import os
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from .checks import require

ROOT = Path("/sys/fs/cgroup")
NEEDS = "it needs a cgroup below which it may set memory limits: its own, or with version 2 an empty one in CGROUP_PARENT"

# A way to enforce a cap of so many bytes. It returns the prefix that runs a command under the cap.
Enforcer = Callable[[ExitStack, int], list[str]]


def parent() -> Path | None:
    """The cgroup in which caps can be made, if there is one."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {controller: path.lstrip("/") for _, names, path in lines for controller in names.split(",")}
    if "memory" in own:
        group = ROOT / "memory" / own["memory"]
    else:
        group = Path(os.environ.get("CGROUP_PARENT") or ROOT / own[""])
        if "memory" not in (group / "cgroup.subtree_control").read_text().split():
            return None
    return group if os.access(group, os.W_OK) else None


def capped(stack: ExitStack, cap_bytes: int) -> list[str]:
    """Makes a cgroup without swap, and returns the prefix that runs a command in it."""
    require(parent(), NEEDS)
    group = Path(tempfile.mkdtemp(prefix="sihai-", dir=parent()))
    stack.callback(group.rmdir)
    is_first_version = (group / "memory.limit_in_bytes").exists()
    limit, swap = ("memory.limit_in_bytes", "memory.swappiness") if is_first_version else ("memory.max", "memory.swap.max")
    (group / limit).write_text(str(cap_bytes))
    if (group / swap).exists():
        (group / swap).write_text("0")
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]


def data_limited(_stack: ExitStack, cap_bytes: int) -> list[str]:
    """Returns the prefix that runs a command under `ulimit -d`, where an allocation beyond the limit fails."""
    # A resource limit also counts unused mappings. This is the limit from which the manual derives that cap.
    limit_bytes = cap_bytes * 100 // 80 + (64 << 20)
    return ["sh", "-c", 'ulimit -c 0 && ulimit -d "$0" && exec "$@"', str(limit_bytes >> 10)]
