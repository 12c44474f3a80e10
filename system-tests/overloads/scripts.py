"""The cases of `system-tests/memory` for what scripts and jobs read, emit and return."""

import time
from functools import partial

from harness.checks import expect, require
from harness.resp import encode

from .loads import fill
from .recipes import OK
from .survival import (
    MB,
    MIB,
    PATIENCE_S,
    Case,
    Request,
    Trial,
    exchange,
    in_parallel,
    require_right,
)


def script_reads(call: str, count: int, trial: Trial) -> None:
    """A script only reads, but its commit must validate all that it has read."""
    trial.start(1, cap_bytes=256 * MIB, shards=16)
    trial.send(
        Request(
            ["EVAL", f"local text = string.rep('x', 10000) for i = 1, {count} do redis.call({call}) end return 1", 0], 1
        )
    )


def sort_by_long_names(trial: Trial) -> None:
    trial.start(1, cap_bytes=256 * MIB, shards=16)
    trial.ask("RPUSH", "key", *range(30_000))
    trial.send(Request(["SORT", "key", "BY", "x" * 10_000 + "*", "LIMIT", 0, 1], [b"0"]))


def load_page_functions(trial: Trial) -> None:
    """Starts a node with 50 MB of strings, and with functions that return or multiply the values of a page."""
    trial.start(1, cap_bytes=256 * MIB, shards=16)
    for number in range(2500):
        trial.ask("SET", f"key-{number}", b"v" * 20_000)
    bodies = {
        "collect": "local all = {} for i, key in ipairs(keys) do all[i] = redis.call('GET', key) end return all",
        "count": "return #keys",
        "emit": "for _, key in ipairs(keys) do for i = 1, 50 do redis.emit('SET', 'last', redis.call('GET', key)) end end",
    }
    register = "redis.register_function{{function_name='{}', flags={{{}}}, callback=function(keys) {} end}}"
    functions = (register.format(name, "" if name == "emit" else "'no-writes'", body) for name, body in bodies.items())
    trial.ask("FUNCTION", "LOAD", "#!lua name=pages\n" + "\n".join(functions))


def jobs_with_large_results(trial: Trial) -> None:
    """Jobs pause once their results have no room, and their pages shrink until they fit."""
    load_page_functions(trial)

    def status_after(name: str, function: str) -> dict[bytes, object]:
        trial.ask("JOB", "START", name, function, "MATCH", "key-*")
        # A job that writes gigabytes takes as long as the machine needs, but must never stand still.
        seen = None
        while True:
            trial.ask("JOB", "WAIT", name, PATIENCE_S // 2)
            fields = trial.ask("JOB", "STATUS", name)
            status = dict(zip(fields[::2], fields[1::2], strict=True))
            if status[b"state"] != b"running" or status[b"seen"] == seen:
                return status
            seen = status[b"seen"]

    for name in ("first", "second", "third"):
        expect("the state of a job that collects all values", status_after(name, "collect")[b"state"], b"paused")
    for name in ("first", "second", "third"):
        trial.ask("JOB", "CANCEL", name)
    status = status_after("fourth", "emit")
    require(status[b"state"] == b"done", f"a job that emits much isn't done: {status}")
    fill(trial, 20_000)
    starts = (Request(["JOB", "START", f"job-{n}", "count", "MATCH", "none", "ARGS", b"v" * MB], bool) for n in range(60))
    require(not trial.send_until_refused(starts), "60 MB of jobs were accepted")


def large_users(trial: Trial) -> None:
    """Users are in the catalog, like jobs. A small change of one is never refused."""
    trial.start(1, cap_bytes=256 * MIB)
    fill(trial, 20_000)
    patterns = [f"~{number:01000}" for number in range(30)]
    trial.send_until_refused(Request(["ACL", "SETUSER", f"user-{number}", *patterns], OK) for number in range(4000))
    trial.ask("ACL", "SETUSER", "user-0", "off")


def functions_over_all_shards(trial: Trial) -> None:
    load_page_functions(trial)
    in_parallel(12, lambda _: trial.send(Request(["FCALL_RO", "collect", "ALLSHARDS", "count"], bool)))
    in_parallel(24, lambda _: trial.prepare([Request(["FCALL_RO", "count", "ALLSHARDS", "count"], bool)]))


def libraries_with_large_tables(trial: Trial) -> None:
    """The top level of each library builds a table of 125 MB, on a node that is almost full."""
    trial.start(1, cap_bytes=256 * MIB)
    trial.delete(*(key for batch in fill(trial, 20_000)[:4] for key in batch))
    code = f"local t, s = {{}}, '{'x' * 1000}' for i = 1, 125000 do t[i] = s .. i end"

    def load(number: int) -> None:
        source = f"#!lua name=l{number}\n{code} redis.register_function('f{number}', function() return #t end)"
        with trial.connect() as client:
            [reply] = exchange(client, [["FUNCTION", "LOAD", source]])
        require("memory cap" in str(reply), f"the library must be refused for its memory, not with {reply!r:.200}")

    in_parallel(6, load)


def pipeline_of_large_results(trial: Trial) -> None:
    """A client that reads its replies must get all of them, although its scripts return 300 MB."""
    trial.start(1, cap_bytes=256 * MIB)
    trial.ask("SET", "key", b"v" * MB)
    script = Request(["EVAL", "return redis.call('GET', KEYS[1]) .. '!'", 1, "key"], lambda text: len(text) == MB + 1)
    with trial.connect() as client:
        client.socket.sendall(encode(*script.words) * 300)
        for _ in range(300):
            time.sleep(0.005)
            require_right("the reply to EVAL", client.read(), script.reply)


CASES: dict[str, Case] = {
    "script-reads-long-names": partial(script_reads, "'GET', i .. text", 30_000),
    "script-counts-keys": partial(script_reads, "'DBSIZE'", 200_000),
    "sort-by-long-names": sort_by_long_names,
    "jobs-with-large-results": jobs_with_large_results,
    "libraries-with-tables": libraries_with_large_tables,
    "pipeline-of-results": pipeline_of_large_results,
    "large-users": large_users,
    "functions-over-shards": functions_over_all_shards,
}
