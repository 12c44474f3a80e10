"""The operations that need more than requests and replies: blocked clients, subscribers, idleness and the tools."""

import resource
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from harness.checks import expect, wait_until
from harness.ports import HOST
from harness.processes import new_directory, run

from . import forms
from .cases import DataSet
from .commands import SET
from .connections import Batch
from .deployments import CLIENTS, Deployment
from .templates import Rows, Source

WAVES, MESSAGES, IDLE_SECONDS = 4, 800, 0.5


class Scenario(NamedTuple):
    """`turn` returns the processor seconds of one operation. `commands` is a template with the timed commands."""

    name: str
    data_set: DataSet
    turn: Callable[[Deployment, Source], float]
    commands: str = ""
    has_peers: bool = True


def _wake(wait: str, push: str, side: Deployment, source: Source) -> float:
    """Each consumer blocks on its own key, and then a producer wakes it."""
    seconds = 0.0
    with ExitStack() as stack:
        consumers = side.connect(stack, CLIENTS)

        def push_and_receive(pushes: list[Batch]) -> None:
            side.clients.exchange(pushes)
            consumers.exchange([Batch(b"", 1)] * CLIENTS)

        def all_are_blocked() -> bool:
            return side.entry.call.info("clients")["blocked_clients"] == str(CLIENTS)

        for _ in range(WAVES):
            rows = Rows(source, CLIENTS, {"key": range(CLIENTS)})
            seconds += side.timed(partial(consumers.send_each, rows.commands(wait)))
            wait_until("the consumers are blocked", all_are_blocked)
            seconds += side.timed(partial(push_and_receive, forms.batches(forms.ALONE, push, rows)))
    return seconds / (WAVES * CLIENTS)


def _publish(subscribe: str, publish: str, count: int, side: Deployment, source: Source) -> float:
    """An operation is one message, with its delivery to all `count` subscribers."""
    batches = forms.batches(forms.PIPELINED, publish, Rows(source, MESSAGES))
    with ExitStack() as stack:
        subscribers = side.connect(stack, count)
        subscribers.exchange(forms.batches(forms.ALONE, subscribe, Rows(source, count)))

        def deliver() -> None:
            side.clients.exchange(batches)
            subscribers.exchange([Batch(b"", MESSAGES)] * count)

        return side.timed(deliver) / MESSAGES


def _idle(side: Deployment, _source: Source) -> float:
    """An operation is one second."""
    before, begun = side.settle(), time.monotonic()
    time.sleep(IDLE_SECONDS)
    return (side.cpu_seconds() - before) / (time.monotonic() - begun)


def _export(side: Deployment, source: Source) -> float:
    if not side.product.is_sihai:
        return side.timed(partial(side.entry.call, "SAVE")) / source.keys
    return _tool(side, "export", "--overwrite", side.folder / "dump.rdb") / source.keys


def _import(side: Deployment, source: Source) -> float:
    """A peer can't import while it serves. DEBUG RELOAD does the same work: it loads a file and writes one durably."""
    if not side.product.is_sihai:
        return side.timed(partial(side.entry.call, "DEBUG", "RELOAD")) / source.keys
    _export(side, source)
    return _refill(side, source, "import", side.folder / "dump.rdb")


def _backup(side: Deployment, source: Source) -> float:
    with ExitStack() as stack:
        return _tool(side, "backup", "create", new_directory(stack, side.folder)) / source.keys


def _restore(side: Deployment, source: Source) -> float:
    with ExitStack() as stack:
        backups = new_directory(stack, side.folder)
        _tool(side, "backup", "create", backups)
        return _refill(side, source, "restore", backups)


def _refill(side: Deployment, source: Source, *words: str | Path) -> float:
    side.entry.call("FLUSHALL")
    seconds = _tool(side, *words)
    expect(f"the keys after sihai {words[0]}", side.entry.call("DBSIZE"), source.keys)
    return seconds / source.keys


def _tool(side: Deployment, *words: str | Path) -> float:
    """The processor seconds of a subcommand of `sihai`, and those of the servers meanwhile."""

    def children_seconds() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    before = children_seconds()
    servers_s = side.timed(partial(run, side.product.program, *words, f"--addr={HOST}:{side.entry.port}"))
    return servers_s + children_seconds() - before


def _blocking(wait: str, push: str) -> Scenario:
    name = f"a blocked {wait.split()[0]}, woken by {push.split()[0]}"
    return Scenario(name, QUEUES, partial(_wake, wait, push), f"{wait} ; {push}")


def _messages(subscribe: str, publish: str, count: int) -> Scenario:
    name = f"{publish.split()[0]} to {count} with {subscribe.split()[0]}"
    return Scenario(name, CHANNELS, partial(_publish, subscribe, publish, count), publish)


QUEUES = DataSet("queues", "XGROUP CREATE <key>:stream group $ MKSTREAM", CLIENTS)
CHANNELS = DataSet("pub/sub", "", 1, value_bytes=(50, 150))
STRINGS = DataSet("per string", SET, 100_000, value_bytes=(16, 64))
SCENARIOS = [
    _blocking("BRPOP <key> 0", "LPUSH <key> <value>"),
    _blocking("BZPOPMIN <key> 0", "ZADD <key> <number> <value>"),
    _blocking("XREADGROUP GROUP group reader BLOCK 0 NOACK STREAMS <key>:stream >", "XADD <key>:stream * name <value>"),
    _messages("SUBSCRIBE news", "PUBLISH news <value>", 1),
    _messages("SUBSCRIBE news", "PUBLISH news <value>", 20),
    _messages("PSUBSCRIBE n*s", "PUBLISH news <value>", 1),
    _messages("SSUBSCRIBE news", "SPUBLISH news <value>", 1),
    Scenario("an idle second", DataSet("no keys", "", 1), _idle),
    Scenario("export (peers: SAVE)", STRINGS, _export),
    Scenario("import (peers: DEBUG RELOAD)", STRINGS, _import),
    Scenario("backup create", STRINGS, _backup, has_peers=False),
    Scenario("restore of a backup", STRINGS, _restore, has_peers=False),
]
