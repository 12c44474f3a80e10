#!/usr/bin/env python3
"""A LangGraph agent that resumes from its checkpoint when its node is killed.

    pip install langgraph langgraph-checkpoint-redis
    examples/resuming_agent.py THREAD redis://127.0.0.1:6379 redis://127.0.0.1:6380 redis://127.0.0.1:6381

The agent adds up the stock of five warehouses, with one slow tool call for each. Kill the first node meanwhile, and
it goes on through the next. Or kill the agent, and start it again with the same THREAD. Only the step that was
interrupted runs again, so a tool must be safe to repeat.

No language model is used, and no API key is needed: `model` is a deterministic stand-in.
"""

import sys
import time
from typing import Any

import redis
from langchain_core.messages import AIMessage, ToolMessage
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from redisvl.exceptions import RedisVLError

STOCK = {"Chengdu": 12, "Lagos": 7, "Lima": 30, "Oslo": 4, "Perth": 19}


def count_stock(warehouse: str) -> int:
    """Returns the number of kettles in a warehouse."""
    print(f"counting in {warehouse}", flush=True)
    time.sleep(1)
    return STOCK[warehouse]


def model(state: MessagesState) -> dict[str, Any]:
    """Calls the tool for the next warehouse, or answers. A real agent passes the messages to a chat model here."""
    counts = [int(message.text) for message in state["messages"] if isinstance(message, ToolMessage)]
    if len(counts) == len(STOCK):
        return {"messages": AIMessage(f"We have {sum(counts)} kettles.")}
    warehouse = list(STOCK)[len(counts)]
    call = {"id": warehouse, "name": "count_stock", "args": {"warehouse": warehouse}}
    return {"messages": AIMessage("", tool_calls=[call])}


def run(thread: str, url: str) -> None:
    """Starts or resumes the thread through one node."""
    graph = StateGraph(MessagesState)
    graph.add_node("model", model)
    graph.add_node("tools", ToolNode([count_stock]))
    graph.add_edge(START, "model")
    graph.add_conditional_edges("model", tools_condition)
    graph.add_edge("tools", "model")

    with RedisSaver.from_conn_string(url) as saver:
        saver.setup()
        agent = graph.compile(checkpointer=saver)
        config = {"configurable": {"thread_id": thread}}
        # The history comes from a search, which sees every checkpoint that any node has acknowledged.
        if checkpoints := list(agent.get_state_history(config)):
            print(f"resuming after {len(checkpoints)} checkpoints", flush=True)
        question = None if checkpoints else {"messages": "How many kettles do we have?"}
        # With "sync", a step begins only when the checkpoint of the last one is stored.
        print(agent.invoke(question, config, durability="sync")["messages"][-1].text)


def main(thread: str, urls: list[str]) -> None:
    for url in urls:
        try:
            return run(thread, url)
        except (redis.RedisError, RedisVLError) as error:
            print(f"{url} failed: {error}", flush=True)
    sys.exit("No node is left.")


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2:])
