"""Turns a report into the tables of docs/performance.md and of both READMEs."""

import shutil
import time
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

from harness.checks import require
from harness.processes import run

from . import pages
from .provenance import ROOT, commit, machine, version
from .report import AT_FOLLOWER, AT_LEADER, BULLMQ, ONE_NODE, SHARDED, Group, Report
from .servers import Peer
from .tables import Ratio, median_cell, say, table

PAGE = ROOT / "docs/performance.md"
SECTIONS = ("run", "one node", "three nodes", "latency", "etcd", "memory", "failover")
# The loads that the READMEs repeat.
HEADLINES = ("SET", "SET, pipelines of 16", "GET", "GET, pipelines of 16", "script", "MGET of 10 keys", BULLMQ)
READMES = {
    ROOT / "README.md": {
        "head": "Sihai's rate ÷ the peer's|SET|SET, pipelined|GET|GET, pipelined|a script|MGET|BullMQ",
        "one": "one node ÷ {}",
        "leader": "three nodes ÷ {} with two replicas, at the leader",
        "follower": "the same through a follower",
        "sharded": "the same with `--shards 16`",
        "note": "Under the load of etcd's own benchmark, three nodes take {ratio:.1f} times the writes of three members "
        "of etcd {etcd}. Measured on {date} at commit `{commit}`.",
    },
    ROOT / "README.zh-CN.md": {
        "head": "Sihai 的吞吐量 ÷ 对方|SET|SET（流水线）|GET|GET（流水线）|脚本|MGET|BullMQ",
        "one": "单节点 ÷ {}",
        "leader": "三节点 ÷ {} 一主两从，连接领导者",
        "follower": "同上，连接跟随者",
        "sharded": "同上，使用 `--shards 16`",
        "note": "在 etcd 自带基准测试的负载下，三节点的写入吞吐量是三成员 etcd {etcd} 的 {ratio:.1f} 倍。测于 {date}，提交 `{commit}`。",
    },
}
FAULTS = {"SIGTERM": "a shutdown (SIGTERM)", "SIGKILL": "a crash (SIGKILL)", "SIGSTOP": "a hang (SIGSTOP)"}


def publish(binary: Path, folder: Path, options: Namespace, peers: Sequence[Peer]) -> None:
    """Measures and prints the report. Writes it to `options.out`, or, unless it is a quick one, to the pages."""
    by_product = {peer.name.split()[0]: peer for peer in peers}
    require({"Valkey", "Redis"} <= by_product.keys(), "the report needs both peers: set VALKEY9_BIN and REDIS8_BIN")
    for program in ("redis-benchmark", "redis-cli", "etcd", "etcdctl", "node", "npm"):
        require(shutil.which(program), f"the report needs {program}: see bench/README.md")
    for page, name in [*((PAGE, name) for name in SECTIONS), *((readme, "speed") for readme in READMES)]:
        pages.require_markers(page, name)
    facts = {"commit": commit(), "date": time.strftime("%Y-%m-%d"), "etcd": version("etcd")}

    report = Report(binary, folder, options, by_product["Valkey"], by_product["Redis"])
    sections = [
        _run(report, binary, folder, options, facts),
        _rates(report.one, {f"÷ {peer.name}": (ONE_NODE, peer.name) for peer in (report.valkey, report.redis)}),
        _cluster_rates(report),
        _latencies(report),
        _etcd(report, facts["etcd"]),
        _memory(report),
        _failovers(report),
    ]
    texts = [(PAGE, name, lines) for name, lines in zip(SECTIONS, sections, strict=True)]
    texts += [(readme, "speed", _headlines(report, words, facts)) for readme, words in READMES.items()]
    for _, _, lines in texts:
        say("\n".join(["", *lines]))
    if options.out or not options.quick:
        for page, name, lines in texts[: len(SECTIONS)] if options.out else texts:
            pages.write(options.out or page, name, lines)
        say(f"\nwritten to {options.out or 'docs/performance.md and both READMEs'}")


def _run(report: Report, binary: Path, folder: Path, options: Namespace, facts: dict[str, str]) -> list[str]:
    origin = "given by `--sihai`, in a checkout of" if options.sihai else "the release build of"
    peers = f"{report.valkey.name}, {report.redis.name}, etcd {facts['etcd']}"
    clients = f"redis-benchmark {version('redis-benchmark')}, BullMQ {report.bullmq.version}, Node.js {version('node')}"
    rounds = (
        f"{report.rounds} of about {report.seconds:g} s, but {report.slow_rounds} for latency, restart and failover"
    )
    slow_rounds = (
        f"{report.slow_rounds} of {report.slow_seconds:g} s for BullMQ, and of {report.etcd_seconds:g} s for etcd"
    )
    return [
        *(["- **A quick run, not to be quoted.**"] if options.quick else []),
        f"- Measured: `{run(binary, '--version')}`, {origin} commit `{facts['commit']}`, on {facts['date']}.",
        f"- Machine: {machine(folder)}.",
        f"- Peers: {peers}. Clients: {clients}.",
        f"- Data: {report.keys:,} keys of 16 bytes, with values of 64 bytes.",
        f"- Rounds: {rounds}; {slow_rounds}.",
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
    runs = report.failover_seconds.items()
    rows = [[FAULTS[number.name], median_cell(seconds, 2), f"{max(seconds):.2f}"] for number, seconds in runs]
    return table(["seconds after", "median", "longest"], rows)


def _headlines(report: Report, words: dict[str, str], facts: dict[str, str]) -> list[str]:
    def row(title: str, group: Group, ours: str, theirs: str) -> list[str]:
        rates = [group.rates[load] for load in HEADLINES]
        return [title, *(f"{Ratio(runs[ours], runs[theirs]).median:.2f}" for runs in rates)]

    rows = [
        *(
            row(words["one"].format(peer.name), report.one, ONE_NODE, peer.name)
            for peer in (report.valkey, report.redis)
        ),
        row(words["leader"].format(report.valkey.name), report.three, AT_LEADER, report.replicated),
        row(words["follower"], report.three, AT_FOLLOWER, report.replicated),
        row(words["sharded"], report.three, SHARDED, report.replicated),
    ]
    note = words["note"].format(ratio=Ratio(*report.etcd_rates).median, **facts)
    return [*table(words["head"].split("|"), rows), "", note]
