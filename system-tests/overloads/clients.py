"""The cases of `system-tests/memory` for work that a gateway does itself: reading, decoding and answering requests."""

import time
from contextlib import suppress
from functools import partial

from harness.checks import expect, require
from harness.resp import encode

from .loads import fill
from .recipes import OK
from .survival import MIB, Case, Request, Trial, Words, in_parallel, is_oom


def thousands_of_writers(flags: list[str], refused_max: int, trial: Trial) -> None:
    """Each of 5,000 clients sends 60 kB at the same moment. They take turns, and none may be disconnected."""
    trial.start(1, *flags, cap_bytes=256 * MIB)
    clients = [trial.stack.enter_context(trial.connect()) for _ in range(5000)]
    request = encode("SET", "key", b"v" * 60_000)
    for client in clients:
        client.socket.sendall(request)
    replies = [client.read() for client in clients]
    trial.served, trial.refused = replies.count(OK), sum(map(is_oom, replies))
    expect("the number of right replies", trial.served + trial.refused, len(clients))
    require(trial.refused <= refused_max, f"{trial.refused} requests were refused")


def thousands_of_incomplete_writes(trial: Trial) -> None:
    """Each of 5,000 clients of a full node sends most of a request of 60 kB, and then nothing."""
    trial.start(1, "--request-timeout=5s", cap_bytes=256 * MIB)
    fill(trial, 20_000)
    clients = [trial.stack.enter_context(trial.connect()) for _ in range(5000)]
    request = encode("SET", "key", b"v" * 60_000)
    for client in clients:
        client.socket.sendall(request[:-100])
    time.sleep(8)
    # Another client's request must not wait for the turn of each of them.
    trial.prepare([Request(["EXISTS", b"k" * 20_000], 0)])


def transaction_of_node_commands(command: Words, count: int, trial: Trial) -> None:
    """The gateway answers every command of the transaction itself, with far more bytes than the command has."""
    trial.start(1, cap_bytes=256 * MIB)
    trial.send(*[Request(command, bool)] * count, in_multi=True)


def many_transactions_of_node_commands(trial: Trial) -> None:
    """The reply to each of the transactions fits alone. Together they don't, so the node disconnects some clients."""
    trial.start(1, cap_bytes=256 * MIB)

    def send(_: int) -> None:
        with suppress(ConnectionError):
            trial.send(*[Request(["INFO"], bool)] * 5000, in_multi=True)

    in_parallel(12, send)
    require(trial.served > 0, "every client was disconnected")


def monitored_binary_writes(trial: Trial) -> None:
    """MONITOR escapes each byte of a binary value as four, and its clients don't read."""
    trial.start(1, cap_bytes=256 * MIB)
    large, small = Request(["SET", "key", bytes(12 * MIB)], OK), Request(["SET", "key", bytes(4000)], OK)
    for _ in range(3):
        for _ in range(3):
            trial.stack.enter_context(trial.connect())("MONITOR")
        in_parallel(4, lambda _: [trial.send(large) for _ in range(2)])
        trial.stack.enter_context(trial.connect())("MONITOR")
        trial.send(*[small] * 5000, in_multi=True)


def large_value_fits(trial: Trial) -> None:
    """Nodes with a cap of 1 GiB take and return a value of 64 MiB, also through one that has no replica."""
    trial.start(4, cap_bytes=1024 * MIB)
    value = b"v" * 64 * MIB
    for node in (0, 3):
        require(trial.send(Request(["SET", "key", value], OK), node=node), "the value was refused")
        require(trial.send(Request(["GET", "key"], value), node=node), "the value wasn't returned")


CASES: dict[str, Case] = {
    "thousands-of-writers": partial(thousands_of_writers, [], 0),
    # An I/O thread reads on for a moment after the engine has paused a client, so some requests may get OOM.
    "thousands-on-io-threads": partial(thousands_of_writers, ["--io-threads=2"], 1000),
    "thousands-incomplete": thousands_of_incomplete_writes,
    "multi-of-command-docs": partial(transaction_of_node_commands, ["COMMAND", "DOCS"], 1500),
    "multi-of-client-info": partial(transaction_of_node_commands, ["CLIENT", "INFO"], 120_000),
    "monitored-binary-writes": monitored_binary_writes,
    "large-value-fits": large_value_fits,
    "many-multis-of-info": many_transactions_of_node_commands,
}
