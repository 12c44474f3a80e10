"""Compares the cases with the server's command table, so that no new command stays unmeasured by accident."""

from collections.abc import Iterable

from harness.checks import require

from . import commands, programs
from .scenarios import SCENARIOS
from .templates import command_names

FAMILIES = commands.FAMILIES + programs.FAMILIES
# The commands without a case, by reason.
LEFT_OUT = {
    "It sets up or ends a connection.": "hello auth quit reset readonly readwrite asking",
    "It is for operators, and its cost doesn't limit an application.": (
        "slowlog latency lolwut command commandlog hotkeys monitor module sihai database save bgsave bgrewriteaof "
        "lastsave role replicaof slaveof failover shutdown sentinel cluster"
    ),
    "It is for debugging.": "debug pfdebug pfselftest bf.debug",
    "It is for replicas and migration tools.": (
        "sync psync replconf migrate restore-asking xidmprecord bf.loadchunk clusterscan"
    ),
    "It replaces whole databases, so it can't be repeated on the same data.": "flushdb flushall swapdb",
    "It waits for replication, which a Sihai write has already done.": "wait waitaof",
    "It changes a definition, which applications do rarely.": (
        "script function xcfgset ft.create ft.alter ft.dropindex ft.aliasadd ft.aliasupdate ft.aliasdel"
    ),
    "It describes indexes, and reads no document.": "ft.info ft._list",
    "Its argument comes from an earlier reply, so its requests can't be prebuilt.": "ft.cursor",
    "The part `jobs` measures it.": "job",
}


def timed_commands() -> set[str]:
    requests = [case.request for family in FAMILIES for case in family.cases]
    return set().union(*map(command_names, requests + [scenario.commands for scenario in SCENARIOS]))


def left_out_commands() -> set[str]:
    return {name for names in LEFT_OUT.values() for name in names.split()}


def require_covered(command_table: Iterable[str]) -> None:
    known, listed = set(command_table), timed_commands() | left_out_commands()
    require(
        known <= listed,
        f"no case measures {', '.join(sorted(known - listed))}: add one in bench/measurements/costs/commands.py, "
        "or give a reason in coverage.py",
    )
    require(listed <= known, f"the server lacks {', '.join(sorted(listed - known))}, which the part 'costs' lists")
