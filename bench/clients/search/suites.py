"""Runs the libraries' own tests, unchanged, and compares their failures with `expected-failures.toml`."""

import os
import re
import sys
import tarfile
import tomllib
from collections import Counter
from contextlib import ExitStack
from importlib.metadata import version
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from cluster import three_nodes, url

from harness.checks import require, wait_until
from harness.nodes import Node
from harness.ports import free_port
from harness.processes import Process, new_directory

# Only catches a hang.
DEADLINE_S = 1800
EXPECTED = tomllib.loads(Path(__file__).with_name("expected-failures.toml").read_text())


def suite_redis_py_resp2(stack: ExitStack) -> None:
    """redis-py's search tests, in RESP2."""
    redis_py(stack, 2)


def suite_redis_py_resp3(stack: ExitStack) -> None:
    """redis-py's search tests, in RESP3."""
    redis_py(stack, 3)


def suite_redisvl(stack: ExitStack) -> None:
    """RedisVL's integration tests."""
    run_suite(three_nodes(stack), EXPECTED["redisvl"], unpack(stack, "redisvl"), ["tests/integration"])


def suite_redis_om(stack: ExitStack) -> None:
    """redis-om's tests of its synchronous interface."""
    source = unpack(stack, "redis-om")
    # They import a helper from `tests`, which the distribution lacks. They have a copy of it.
    (source / "tests").symlink_to("tests_sync")
    # The tests of the command line name this port.
    Node(stack, new_directory(stack) / "node", ports=[6380, free_port(), free_port()]).ready()
    run_suite(three_nodes(stack), EXPECTED["redis-om"], source, ["tests_sync"])


def redis_py(stack: ExitStack, protocol: int) -> None:
    nodes = three_nodes(stack)
    options = [f"--protocol={protocol}", f"--redis-url={url(nodes[1])}", f"--redis-mod-url={url(nodes[1])}"]
    fails = [group for group in EXPECTED["redis"]["fails"] if group.get("protocol", protocol) == protocol]
    expected = {**EXPECTED["redis"], "fails": fails}
    run_suite(nodes, expected, unpack(stack, "redis"), ["tests/test_search.py", "-m", "not onlycluster", *options])


def unpack(stack: ExitStack, package: str) -> Path:
    """The source distribution of the installed version."""
    directory, name = new_directory(stack), f"{package.replace('-', '_')}-{version(package)}"
    with tarfile.open(Path(sys.prefix, "sources", f"{name}.tar.gz")) as archive:
        archive.extractall(directory, filter="data")
    return directory / name


def run_suite(nodes: list[Node], expected: dict[str, Any], source: Path, arguments: list[str]) -> None:
    not_run = [test for group in expected.get("not-run", []) for test in group["tests"]]
    options = [f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in not_run]
    compare(expected, run_pytest(nodes, source, [*arguments, *options], source.parent / "report.xml"))


def run_pytest(nodes: list[Node], source: Path, arguments: list[str], report: Path) -> ElementTree.Element:
    """Runs tests through the second node, and kills the first, which founded the cluster, when half have run."""
    environment = {**os.environ, "REDIS_URL": url(nodes[1]), "REDIS_OM_URL": f"{url(nodes[1])}?decode_responses=True"}
    command = ["env", f"--chdir={source}", sys.executable, "-m", "pytest", "--verbose", "--capture=fd", "--tb=short"]
    command += ["-o", "log_cli=false", "-p", "no:cacheprovider", "--timeout=120", f"--junit-xml={report}", *arguments]
    with Process(command, report.with_suffix(".log"), environment) as tests:
        tests.wait_until("half of the tests have run", lambda: re.search(r"\[ [5-9]\d%\]", tests.output()), DEADLINE_S)
        nodes[0].kill()
        wait_until("the tests have ended", lambda: not tests.is_running(), DEADLINE_S)
        broken_off = f"pytest has broken off:\n{tests.output()[-2000:]}"
        # 1 means that tests have failed.
        require(tests.child.returncode in (0, 1), broken_off)
    for node in nodes[1:]:
        node.process.require_running()
    results = ElementTree.parse(report).getroot()
    # A test that pytest didn't finish has no name.
    require(all("name" in case.attrib for case in results.iter("testcase")), broken_off)
    return results


def compare(expected: dict[str, Any], report: ElementTree.Element) -> None:
    """Each failure must belong to a group, and each group must have just as many as it says."""
    counts: Counter[str] = Counter()
    faults = []
    for case in report.iter("testcase"):
        name = case.attrib["name"]
        errors = [f"{part.get('message')}\n{part.text}" for part in case if part.tag in ("failure", "error")]
        if not errors:
            counts["passed" if case.find("skipped") is None else "skipped"] += 1
            continue
        groups = [group for group in expected["fails"] if name in group.get("tests", [name])]
        if causes := [group["cause"] for group in groups if re.search(group["error"], errors[0])]:
            counts[causes[0]] += 1
        else:
            faults.append(f"{case.attrib['classname']}::{name} has failed: {errors[0]:.1000}")
    for outcome, count in counts.most_common():
        print(f"  {count:4} {outcome}", flush=True)
    # The skips are counted too, because a test that finds no search skips itself.
    wanted = {group["cause"]: group.get("count") or len(group["tests"]) for group in expected["fails"]}
    for outcome, count in {**wanted, "skipped": expected["skipped"]}.items():
        if counts[outcome] != count:
            faults.append(f"{counts[outcome]} tests, not {count}: {outcome}")
    require(not faults, "\n".join(faults))
