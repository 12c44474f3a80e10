"""Runs applications side by side through one fault, and judges each."""

import contextlib
import math
import re
import time
from collections import Counter
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness.checks import Failure, wait_until
from harness.nodes import Node
from harness.processes import Process, run

from . import history
from .applications import LISTS, Application
from .faults import FAULTS

RECOVERY_S_MAX = 5
OBSERVATION_S = 12


@dataclass
class Result:
    # The time to recovery; for a rolling restart, the longest pause.
    seconds: float
    counts: dict[str, int]
    violations: list[str]


def trial(fault: str, applications: list[Application], nodes: list[Node], directory: Path) -> dict[str, Result]:
    with contextlib.ExitStack() as stack:
        running = [_Running(each, each.start(nodes, directory, stack)) for each in applications]
        for each in running:
            wait_until(f"{each.application.name} works before the fault", each.is_warm)
            wait_until(f"{each.application.name} uses the node that will fail", partial(each.writes_to, nodes[0]), 10)
        injected = time.time()
        start = FAULTS[fault](nodes)
        time.sleep(OBSERVATION_S)
        end = time.time()
        (directory / "times").write_text(f"injected {injected}\ncounted from {start}\nuntil {end}\n")
        return {each.application.name: each.judge(fault, nodes[-1], injected, start, end) for each in running}


@dataclass
class _Running:
    application: Application
    processes: list[Process]

    def output(self) -> str:
        return "".join(process.output().rpartition("\n")[0] + "\n" for process in self.processes)

    def events(self, kind: str) -> list[history.Event]:
        return history.events(self.output(), kind)

    def successes(self) -> list[list[float]]:
        """The times of the writer's progress, and of the worker's."""
        kinds = ["ok", "done"] if self.application.worker else ["ok"]
        return [[event.time for event in self.events(kind)] for kind in kinds]

    def is_warm(self) -> bool:
        """Whether it has used every node, and its worker has cleared the backlog of its start."""
        counts = [len(times) for times in self.successes()]
        return min(counts) >= max(2 * LISTS, counts[0] - 5)

    def writes_to(self, node: Node) -> bool:
        """A cluster client may ignore a node, and would then seem to survive its failure."""
        writers = re.findall(r" addr=\S+:(\d+) .* cmd=(?:rpush|lpush|exec|evalsha) ", node.ask("CLIENT", "LIST"))
        sockets = run("ss", "--no-header", "--tcp", "--numeric", "--processes", f"dport = :{node.port}").splitlines()
        own = [line for line in sockets if any(f"pid={process.child.pid}," in line for process in self.processes)]
        # By port, because the JVM and .NET use IPv6 sockets, whose addresses are written differently.
        return any(line.split()[3].rpartition(":")[2] in writers for line in own)

    def executions(self, node: Node, acknowledged: set[int]) -> Counter[int]:
        """How often each number was stored, or its job was run."""
        if not self.application.worker:
            lists = [node.ask("LRANGE", f"{self.application.name}:{index}", 0, -1) for index in range(LISTS)]
            return Counter(int(number) for elements in lists for number in elements)
        # What hasn't been run by then counts as lost.
        with contextlib.suppress(Failure):
            wait_until(
                "all jobs are done",
                lambda: acknowledged <= {event.number for event in self.events("done")},
                self.application.redelivery_s or 5,
            )
        return Counter(event.number for event in self.events("done"))

    def judge(self, fault: str, node: Node, injected: float, start: float, end: float) -> Result:
        errors = [event for event in self.events("error") if injected < event.time < end]
        acknowledged = {event.number for event in self.events("ok") if event.time < end}
        executions = self.executions(node, acknowledged)
        counts = {
            "acknowledged": len(acknowledged),
            "errors": len(errors),
            "UNKNOWN": self.output().count("UNKNOWN"),
            "lost": len(acknowledged - executions.keys()),
            "repeated": sum(count > 1 for count in executions.values()),
            "executed despite an error": sum(event.number in executions for event in errors),
        }
        error_times = [event.time for event in errors]
        seconds = max(history.recovery(times, error_times, start, end) for times in self.successes())
        if fault == "restart" and math.isfinite(seconds):
            seconds = max(history.longest_pause(times, start, end) for times in self.successes())

        violations = [f"{process.log.stem} has exited" for process in self.processes if not process.is_running()]
        if seconds > RECOVERY_S_MAX:
            violations.append(f"over {RECOVERY_S_MAX} s" + (f" (last error: {errors[-1].text:.120})" if errors else ""))
        if fault == "restart" and counts["UNKNOWN"]:
            violations.append("UNKNOWN in a rolling restart")
        if fault == "split" and errors:
            violations.append(f"an error during a split: {errors[0].text:.120}")
        # A crash can swallow the reply to a BRPOP, and its job with it. Each worker here has at most two in flight.
        pops = self.application.worker and not self.application.redelivery_s
        if counts["lost"] > (2 if pops and fault not in ("restart", "split") else 0):
            violations.append("acknowledged and lost")
        return Result(seconds, counts, violations)
