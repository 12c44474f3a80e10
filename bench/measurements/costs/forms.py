"""Packs a case's operations into batches: alone, pipelined, in MULTI or in a script."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence

from harness.resp import encode

from .cases import Case
from .connections import Batch
from .templates import Rows, command_names, joined, parse

ALONE, PIPELINED, MULTI, SCRIPT = "alone", "pipelined", "multi", "script"
# The operations in one batch. A connection waits for a batch's replies before it sends the next batch.
OPERATIONS = {ALONE: 1, PIPELINED: 16, MULTI: 4, SCRIPT: 4}


def has_form(case: Case, form: str, tables: Iterable[Mapping[str, Sequence[str]]]) -> bool:
    """Whether a case can run in a form. `tables` has the flags of each server's commands."""
    if form == SCRIPT:
        flags = (table.get(name, []) for table in tables for name in command_names(case.request))
        return case.nests and not any("noscript" in own for own in flags)
    return case.nests or form != MULTI


def batches(form: str, request: str, rows: Rows) -> list[Batch]:
    """The number of rows must be a multiple of the form's operations, except in pipelines."""
    if form == SCRIPT:
        return _script_calls(request, rows)
    commands, size = rows.commands(request), OPERATIONS[form] * len(parse(request))
    groups = [commands[at : at + size] for at in range(0, len(commands), size)]
    if form == MULTI:
        groups = [[encode("MULTI"), *group, encode("EXEC")] for group in groups]
    return [Batch(b"".join(group), len(group)) for group in groups]


def script_of(request: str) -> str:
    """The script that makes a batch's calls and returns their replies. Keys are declared, as applications do."""
    counts, calls = {"KEYS": 0, "ARGV": 0}, []
    for name, *words in parse(request) * OPERATIONS[SCRIPT]:
        arguments = [f"'{name}'"]
        for word in words:
            table = "KEYS" if _is_key(word) else "ARGV"
            counts[table] += 1
            arguments.append(f"{table}[{counts[table]}]")
        calls.append(f"redis.call({', '.join(arguments)})")
    return f"return {{{', '.join(calls)}}}"


def digest(script: str) -> bytes:
    return hashlib.sha1(script.encode()).hexdigest().encode()


def _script_calls(request: str, rows: Rows) -> list[Batch]:
    size, words = OPERATIONS[SCRIPT], [word for _, *arguments in parse(request) for word in arguments]
    keys, others = [word for word in words if _is_key(word)], [word for word in words if not _is_key(word)]
    start = encode("EVALSHA", digest(script_of(request)), size * len(keys)).partition(b"\r\n")[2]
    head = b"*%d\r\n%b" % (3 + size * len(words), start)
    parts: list[Sequence[bytes]] = [joined(map(rows.bulks, some)) for some in (keys, others)]
    return [
        Batch(head + b"".join(bulks for part in parts for bulks in part[at : at + size]), 1)
        for at in range(0, rows.count, size)
    ]


def _is_key(word: str) -> bool:
    return word.startswith("<key")
