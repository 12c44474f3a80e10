"""What the parts of `--only search` have in common."""

from collections.abc import Sequence
from typing import Any

from harness.checks import Failure, expect, wait_until
from harness.nodes import Node
from harness.resp import ReplyError, Word, pairs

from .tables import say

BUILD_TIMEOUT_S = 1800
INDEX = "documents"
SCHEMA = ["tag", "TAG", "number", "NUMERIC", "text", "TEXT"]


def create_index(node: Node, index: str, schema: Sequence[Word]) -> None:
    """Of the hashes `doc:…`."""
    try:
        node.ask("FT.CREATE", index, "ON", "HASH", "PREFIX", 1, "doc:", "SCHEMA", *schema)
    except ReplyError as error:
        raise Failure(f"FT.CREATE failed: {error}") from None


def wait_until_indexed(node: Node, index: str, documents: int) -> None:
    """Also until every vector is in the graph. Fails unless the index then has `documents`."""

    def info() -> dict[str, Any]:
        return pairs(node.ask("FT.INFO", index))

    def is_built() -> bool:
        node.process.require_running()
        state = info()
        return int(state["indexing"]) == int(state["vectors_not_in_graph"]) == 0

    wait_until(f"the index {index} is built", is_built, BUILD_TIMEOUT_S, interval_s=0.25)
    expect(f"the documents in the index {index}", int(info()["num_docs"]), documents)


def say_target(what: str, figure: float, bound: float, *, at_most: bool = False) -> None:
    """Targets are for developers, so they stay out of the tables, which are published."""
    is_met = figure <= bound if at_most else figure >= bound
    say(f"  {what}: {figure:.2f}; target at {'most' if at_most else 'least'} {bound:g}: {'met' if is_met else 'MISSED'}")
