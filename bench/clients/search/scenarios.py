"""Runs the programs in `apps`, each of which takes one library from an index's creation to its drop, on three nodes.

`system-tests/search` installs the libraries in SCENARIO_LIBRARIES. Arguments select scenarios by a part of their name.
"""

import os
import shutil
from contextlib import ExitStack
from pathlib import Path

from cluster import three_nodes, url

from harness.checks import DEADLINE_S, run_checks
from harness.processes import new_directory, run, run_script, variable

SOURCES = Path(__file__).resolve().with_name("apps")


def run_javascript(stack: ExitStack, script: str) -> None:
    # Node.js looks for a module's imports beside its file.
    directory = shutil.copytree(SOURCES, new_directory(stack) / "apps")
    (directory / "node_modules").symlink_to(Path(variable("SCENARIO_LIBRARIES"), "node_modules"))
    run("node", directory / script, url(three_nodes(stack)[1]), timeout_s=DEADLINE_S)


def run_python(stack: ExitStack, script: str) -> None:
    python = Path(variable("SCENARIO_LIBRARIES"), "bin", "python")
    # mem0 would write to the home directory.
    environment = {**os.environ, "MEM0_DIR": str(new_directory(stack)), "MEM0_TELEMETRY": "false"}
    run(python, SOURCES / script, url(three_nodes(stack)[1]), environment=environment, timeout_s=DEADLINE_S)


def scenario_langchain_js(stack: ExitStack) -> None:
    """LangChain.js's vector stores, on node-redis 4."""
    run_javascript(stack, "langchain_app.js")


def scenario_langgraph_js(stack: ExitStack) -> None:
    """LangGraph.js's checkpointer and store."""
    run_javascript(stack, "langgraph_app.js")


def scenario_redis_om_js(stack: ExitStack) -> None:
    """redis-om for Node.js, with hashes and JSON documents."""
    run_javascript(stack, "redis_om_app.js")


def scenario_llama_index(stack: ExitStack) -> None:
    """LlamaIndex's Redis vector store."""
    run_python(stack, "llama_index_app.py")


def scenario_mem0(stack: ExitStack) -> None:
    """mem0's Valkey store."""
    run_python(stack, "mem0_app.py")


def scenario_redis_py_5(stack: ExitStack) -> None:
    """The search commands of redis-py 5."""
    run_python(stack, "redis_py_5_app.py")


CHECKS = [
    scenario_langchain_js,
    scenario_langgraph_js,
    scenario_redis_om_js,
    scenario_llama_index,
    scenario_mem0,
    scenario_redis_py_5,
]

if __name__ == "__main__":
    run_script(lambda: run_checks(CHECKS))
