"""Turns a report into the tables of docs/performance.md and of both READMEs."""

import shutil
import time
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

from harness.checks import require

from . import builds, pages
from .provenance import ROOT, commit, machine, version
from .report import AT_FOLLOWER, AT_LEADER, BULLMQ, FAILOVERS, ONE_NODE, ROUND_SECONDS, ROUNDS, SHARDED, Group, Report
from .servers import Peer
from .tables import Ratio, median_cell, say, table

PAGE = ROOT / "docs/performance.md"
SECTIONS = ("run", "one node", "three nodes", "latency", "etcd", "memory", "failover")
# The parts that fill the rest of the page, after those sections.
PAGE_PARTS = (
    "zones", "reads", "leases", "idle", "cold", "threads", "costs",
    "search-writes", "search-builds", "search-scale", "search-vectors",
)
# The loads that the READMEs repeat. GET without pipelines is left out, because the client limits it on every server.
HEADLINES = ("SET", "SET, pipelines of 16", "GET, pipelines of 16", "script", BULLMQ)
READMES = {
    ROOT / "README.md": {
        "head": "Sihai's rate ÷ that of {}|one node|three nodes, at the leader",
        "loads": "`SET`|`SET`, pipelined|`GET`, pipelined|a Lua script|BullMQ jobs",
        "note": "Three nodes write {ratio} times as fast as three members of etcd {etcd}, under etcd's own "
        "benchmark load. Measured on {date} with `{version}`.",
    },
    ROOT / "README.zh-CN.md": {
        "head": "Sihai 的吞吐量 ÷ {} 的吞吐量|单节点|三节点，连接领导者",
        "loads": "`SET`|`SET`（流水线）|`GET`（流水线）|Lua 脚本|BullMQ 任务",
        "note": "在 etcd 自带基准测试的负载下，三节点的写入吞吐量是三成员 etcd {etcd} 的 {ratio} 倍。测于 {date}，版本 `{version}`。",
    },
}
FAULTS = {"SIGTERM": "a shutdown (SIGTERM)", "SIGKILL": "a crash (SIGKILL)", "SIGSTOP": "a hang (SIGSTOP)"}


def require_publishable(binary: Path, options: Namespace) -> None:
    """Fails if the figures of this run mustn't go where it would write them."""
    if options.report:
        builds.require_shipped(binary)
        if options.baseline:
            builds.require_shipped(options.baseline.resolve())
        require(
            options.quick or (options.pairs == ROUNDS and options.seconds >= ROUND_SECONDS),
            f"a report takes {ROUNDS} rounds of at least {ROUND_SECONDS:g} s: leave out --pairs and --seconds, "
            "or try it with --quick",
        )
    else:
        builds.require_same_as_report(binary, options.out)


def destination(options: Namespace) -> Path | None:
    """The file that gets this run's tables."""
    return options.out or (PAGE if options.report and not options.quick else None)


def writes_readmes(options: Namespace) -> bool:
    out = destination(options)
    return out is not None and out.resolve() == PAGE and not options.quick


def publish(binary: Path, folder: Path, options: Namespace, peers: Sequence[Peer]) -> None:
    """Measures and prints the report. Writes it to `options.out`, or, unless it is a quick one, to the pages."""
    by_product = {peer.name.split()[0]: peer for peer in peers}
    require({"Valkey", "Redis"} <= by_product.keys(), "the report needs both peers: set VALKEY9_BIN and REDIS8_BIN")
    for program in ("redis-benchmark", "redis-cli", "etcd", "etcdctl", "node", "npm"):
        require(shutil.which(program), f"the report needs {program}: see bench/README.md")
    for page, name in [*((PAGE, name) for name in SECTIONS + PAGE_PARTS), *((readme, "speed") for readme in READMES)]:
        pages.require_markers(page, name)
    build = builds.require_shipped(binary)
    facts = {"commit": commit(), "date": time.strftime("%Y-%m-%d"), "etcd": version("etcd"), "version": build.version}

    report = Report(binary, folder, options, by_product["Valkey"], by_product["Redis"])
    sections = [
        _run(report, build, folder, options, facts),
        _rates(report.one, {f"÷ {peer.name}": (ONE_NODE, peer.name) for peer in (report.valkey, report.redis)}),
        _cluster_rates(report),
        _latencies(report),
        _etcd(report, facts["etcd"]),
        _memory(report),
        _failovers(report),
    ]
    headlines = {readme: _headlines(report, words, facts) for readme, words in READMES.items()}
    for lines in (*sections, *headlines.values()):
        say("\n".join(["", *lines]))
    require(builds.identify(binary) == build, f"{binary} has changed during the run, so nothing is written")
    if out := destination(options):
        write_page(out, sections)
        if writes_readmes(options):
            for readme, lines in headlines.items():
                pages.write(readme, "speed", lines)
                pages.write(readme, "zones", [])
        say(f"\nwritten to {out}")


def write_page(page: Path, sections: Sequence[Sequence[str]]) -> None:
    """Also empties the parts' tables, so that a part that is left out or fails leaves no figure of an older build."""
    for name, lines in zip(SECTIONS, sections, strict=True):
        pages.write(page, name, lines)
    for part in PAGE_PARTS:
        pages.write(page, part, ["", "*Not measured for this build.*"])


def report_describes(page: Path, options: Namespace) -> bool:
    """Whether the page's report names this run's machine and rounds, so that a part's tables needn't repeat them."""
    recorded = pages.read(page, "run")
    facts = (_machine_line(options.scratch), _rounds_words(options.pairs, options.seconds))
    return not options.quick and all(fact in recorded for fact in facts)


def _machine_line(folder: Path) -> str:
    return f"- Machine: {machine(folder)}."


def _rounds_words(rounds: int, seconds: float) -> str:
    return f"- Rounds: {rounds} of about {seconds:g} s"


def _run(report: Report, build: builds.Build, folder: Path, options: Namespace, facts: dict[str, str]) -> list[str]:
    origin = "given by `--sihai`, in a checkout of" if options.sihai else "the release build of"
    peers = f"{report.valkey.name}, {report.redis.name}, etcd {facts['etcd']}"
    clients = f"redis-benchmark {version('redis-benchmark')}, BullMQ {report.bullmq.version}, Node.js {version('node')}"
    return [
        *(["- **A quick run, not to be quoted.**"] if options.quick else []),
        f"- Measured: {build}, {origin} commit `{facts['commit']}`, on {facts['date']}.",
        _machine_line(folder),
        f"- Peers: {peers}. Clients: {clients}.",
        f"- Data: {report.keys:,} keys of 16 bytes, with values of 64 bytes.",
        f"{_rounds_words(report.rounds, report.seconds)}, but {report.slow_rounds} for latency, restart and failover.",
    ]


def _rates(group: Group, ratios: dict[str, tuple[str, str]], shown: Sequence[str] = ()) -> list[str]:
    """The rates of the sides that are `shown`, or of all, and the ratios of pairs of sides."""
    shown = shown or list(group.rates["SET"])
    rows = []
    for load, runs in group.rates.items():
        quotients = [str(Ratio(runs[ours], runs[theirs])) for ours, theirs in ratios.values()]
        rows.append([load, *(median_cell(runs[side]) for side in shown), *quotients])
    return table(["per second", *shown, *ratios], rows)


def _cluster_rates(report: Report) -> list[str]:
    ratios = {f"{side} ÷ Valkey": (side, report.replicated) for side in (AT_LEADER, AT_FOLLOWER, SHARDED)}
    return _rates(report.three, ratios, [AT_LEADER, SHARDED, report.replicated])


def _latencies(report: Report) -> list[str]:
    names = {ONE_NODE: "one node", **{side: f"three nodes, {side}" for side in (AT_LEADER, AT_FOLLOWER, SHARDED)}}
    rows = []
    for group in (report.one, report.three):
        for side in group.latencies["SET"]:
            cells = [names.get(side, side)]
            for runs in group.latencies.values():
                _, medians, tails = zip(*runs[side], strict=True)
                cells += [median_cell(medians, 2), median_cell(tails, 2)]
            rows.append(cells)
    return table(["milliseconds", "SET, median", "SET, p99", "GET, median", "GET, p99"], rows)


def _etcd(report: Report, etcd_version: str) -> list[str]:
    row = ["writes", *map(median_cell, report.etcd_rates), str(Ratio(*report.etcd_rates))]
    return table(["per second", "Sihai", f"etcd {etcd_version}", "÷ etcd"], [row])


def _memory(report: Report) -> list[str]:
    memory = ["resident memory, MiB", *(str(size >> 20) for size in report.resident_bytes.values())]
    restart = ["restart after SIGKILL, seconds", *(median_cell(runs, 2) for runs in report.restart_seconds.values())]
    return table(["", *report.resident_bytes], [memory, restart])


def _failovers(report: Report) -> list[str]:
    rows = [
        [FAULTS[number.name], *(cell for runs in clusters for cell in (median_cell(runs, 2), f"{max(runs):.2f}"))]
        for number, clusters in report.failover_seconds.items()
    ]
    head = [f"{cluster}, {figure}" for cluster in FAILOVERS for figure in ("median", "longest")]
    return table(["seconds after", *head], rows)


def _headlines(report: Report, words: dict[str, str], facts: dict[str, str]) -> list[str]:
    def column(group: Group, ours: str, theirs: str) -> list[str]:
        return [Ratio(group.rates[load][ours], group.rates[load][theirs]).headline for load in HEADLINES]

    one, three = column(report.one, ONE_NODE, report.valkey.name), column(report.three, AT_LEADER, report.replicated)
    rows = zip(words["loads"].split("|"), one, three, strict=True)
    note = words["note"].format(ratio=Ratio(*report.etcd_rates).headline, **facts)
    return [*table(words["head"].format(report.valkey.name).split("|"), rows), "", note]
