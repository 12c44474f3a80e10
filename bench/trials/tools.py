"""Checks of tools and client features that depend on how a healthy cluster presents itself."""

import json
from collections.abc import Callable
from functools import partial

from harness import peers
from harness.checks import Failure, expect
from harness.nodes import Node
from harness.ports import HOST
from harness.processes import run

from .applications import environment, program
from .cluster import PASSWORD

KEYS = 300


def check_tools(nodes: list[Node], emulation: str) -> bool:
    """Prints a line for each check, and returns whether all held."""
    nodes[0].ask("MSET", *(word for number in range(KEYS) for word in (f"key:{number}", "0")))
    sampled = f"Sampled {KEYS} keys"
    checks: dict[str, Callable[[], None]] = {}
    for flag in ("--bigkeys", "--memkeys"):
        if emulation == "yes":
            checks[f"redis-cli {flag}, summed over the nodes"] = partial(_samples_add_up, nodes, flag)
        else:
            checks[f"redis-cli {flag}"] = partial(_cli_says, nodes[0], [flag], [sampled])
    if emulation == "yes":
        arguments = ["--cluster", "check", f"{HOST}:{nodes[0].port}"]
        phrases = [f"{KEYS} keys in ", "All nodes agree", "All 16384 slots covered"]
        checks["redis-cli --cluster check"] = partial(_cli_says, nodes[0], arguments, phrases)
    for file in ("features.py", "features.js"):
        checks[f"{file}: reads from replicas"] = partial(_all_count_the_keys, nodes, file, "replicas")
        checks[f"{file}: sums over masters"] = partial(_all_count_the_keys, nodes, file, "sums")

    passed = True
    for name, check in checks.items():
        try:
            check()
            print(f"  {name}: ok")
        except Failure as failure:
            print(f"  {name}: FAILED: {failure}")
            passed = False
    return passed


def _cli(node: Node, *arguments: str) -> str:
    return run(peers.program("REDIS8_BIN", "cli"), "-p", str(node.port), "-a", PASSWORD, *arguments)


def _cli_says(node: Node, arguments: list[str], phrases: list[str]) -> None:
    output = _cli(node, *arguments)
    expect(f"phrases missing in\n{output}\n", [phrase for phrase in phrases if phrase not in output], [])


def _samples_add_up(nodes: list[Node], flag: str) -> None:
    expect("keys sampled", sum(int(_cli(node, flag).rpartition("Sampled ")[2].split()[0]) for node in nodes), KEYS)


def _all_count_the_keys(nodes: list[Node], file: str, feature: str) -> None:
    output = run(*program(file, feature, str(KEYS)), environment=environment(feature, nodes))
    counts = json.loads(output.splitlines()[-1])
    expect(f"counts other than {KEYS}", {client: count for client, count in counts.items() if count != KEYS}, {})
