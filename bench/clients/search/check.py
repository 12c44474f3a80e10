"""The libraries that need search, and the search examples, on three nodes. All but the scenarios kill one.

`system-tests/search` prepares the environment and runs this. Arguments select checks by a part of their name.
"""

import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import quick_starts
import scenarios
import suites
from cluster import three_nodes, url

from harness.checks import expect, require, run_checks, wait_until
from harness.processes import Process, new_directory, run, run_script

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"


def example_agent(stack: ExitStack) -> None:
    """The agent resumes through another node, and repeats at most the step that was interrupted."""
    nodes = three_nodes(stack)
    command = [sys.executable, str(EXAMPLES / "resuming_agent.py"), "thread-1", *map(url, nodes)]
    agent = stack.enter_context(Process(command, new_directory(stack) / "agent.log"))
    agent.wait_until("the third tool call", lambda: "counting in Lima" in agent.output())
    nodes[0].kill()
    wait_until("the agent has ended", lambda: not agent.is_running())
    output = agent.output()
    lines = output.splitlines()
    expect(f"the exit status and answer of\n{output}", (agent.child.returncode, lines[-1]), (0, "We have 72 kettles."))
    require(
        "resuming after" in output and f"{url(nodes[1])} failed" not in output,
        f"the second node didn't resume:\n{output}",
    )
    calls = Counter(line.split()[-1] for line in lines if line.startswith("counting"))
    require(calls["Chengdu"] == calls["Lagos"] == 1 and calls.total() <= 6, f"finished steps ran again:\n{output}")


def example_semantic_search(stack: ExitStack) -> None:
    """Questions find the articles that answer them, and the same ones after a kill."""
    nodes = three_nodes(stack)

    def search(node: int, *arguments: str) -> list[str]:
        return run(sys.executable, EXAMPLES / "semantic_search.py", url(nodes[node]), *arguments).splitlines()

    found = search(0, "I can't remember my login")
    require(len(found) == 3 and "forgotten password" in found[0], f"the articles about a login are {found}")
    nodes[0].kill()
    expect("the articles after the kill", search(1, "I can't remember my login"), found)
    for topic, wanted in [("billing", "Refunds"), ("delivery", "Send back")]:
        found = search(2, "It came broken, and I want my money back", topic)
        require(len(found) == 3 and wanted in found[0], f"the articles about {topic} are {found}")


CHECKS = [
    example_agent,
    example_semantic_search,
    quick_starts.quick_start_langgraph,
    quick_starts.quick_start_redisvl,
    quick_starts.quick_start_langchain,
    quick_starts.quick_start_redis_om,
    *scenarios.CHECKS,
    suites.suite_redis_py_resp2,
    suites.suite_redis_py_resp3,
    suites.suite_redisvl,
    suites.suite_redis_om,
]

if __name__ == "__main__":
    run_script(lambda: run_checks(CHECKS))
