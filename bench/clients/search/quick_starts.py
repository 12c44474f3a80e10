"""Runs the code in the libraries' READMEs, as their installed packages have it, and checks what it finds.

The server's address is replaced, and statements that are placeholders or need an API key are left out. Comments mark
where a README doesn't work with its own library. The checks add data for the queries to find, and kill a node between
the writes and the queries.
"""

import ast
import asyncio
import datetime
import inspect
import os
import re
import sys
import textwrap
from collections.abc import Sequence
from contextlib import ExitStack
from importlib import import_module
from importlib.metadata import metadata
from types import ModuleType
from typing import Any

from cluster import kill_master, sentinel_url, three_nodes, url
from sentence_transformers import embed

from harness.checks import expect, require


class Readme:
    """The Python blocks of a package's README. They share their variables, which `readme["name"]` reads."""

    def __init__(self, stack: ExitStack, package: str, address: str) -> None:
        text = metadata(package)["Description"].replace("redis://localhost:6379", address)
        blocks = re.findall(r"^ *```python\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)
        self.blocks = [textwrap.dedent(block) for block in blocks]
        # Pydantic looks for a class's module.
        module = sys.modules["readme"] = ModuleType("readme")
        self.variables = vars(module)
        self.runner = stack.enter_context(asyncio.Runner())

    def __getitem__(self, name: str) -> Any:
        return self.variables[name]

    def run(self, block: int, *, start: str = "", stop: str = "", omit: Sequence[str] = ()) -> list[Any]:
        """Runs a block, and returns the values of its expression statements.

        It runs from the first statement that contains `start` to just before the first that contains `stop`.
        """
        statements = ast.parse(self.blocks[block]).body

        def place(text: str) -> int:
            places = [place for place, statement in enumerate(statements) if text in ast.unparse(statement)]
            require(places, f"block {block} of the README has no {text!r}")
            return places[0]

        omitted = [statements[place(text)] for text in omit]
        values = []
        for statement in statements[place(start) : place(stop) if stop else None]:
            if statement in omitted:
                continue
            if isinstance(statement, ast.Expr):
                values.append(self._evaluate(ast.Expression(statement.value), "eval"))
            else:
                self._evaluate(ast.Module([statement], []), "exec")
        return values

    def _evaluate(self, tree: ast.Expression | ast.Module, mode: str) -> Any:
        value = eval(compile(tree, "README", mode, ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), self.variables)
        return self.runner.run(value) if inspect.iscoroutine(value) else value


class Embeddings:
    """What LangChain and LangGraph need of an embedding model."""

    def embed_query(self, text: str) -> Any:
        return embed(text).tolist()

    def embed_documents(self, texts: list[str]) -> list[Any]:
        return [self.embed_query(text) for text in texts]


def quick_start_langgraph(stack: ExitStack) -> None:
    """Checkpoints and a store's items are found through another node."""
    nodes = three_nodes(stack)
    address = sentinel_url(nodes)
    readme = Readme(stack, "langgraph-checkpoint-redis", address)
    readme.run(2)
    checkpoint = readme["checkpoint"]
    expect("the loaded values", readme["loaded_checkpoint"]["channel_values"], checkpoint["channel_values"])
    expect("the listed checkpoints", [found.checkpoint["id"] for found in readme["checkpoints"]], [checkpoint["id"]])
    # The README only opens the store, with an index for which it has no model.
    readme.run(7, stop="with RedisStore.from_conn_string('" + address + "', index")
    index = {**readme["index_config"], "dims": 384, "embed": Embeddings().embed_documents}
    store = stack.enter_context(readme["RedisStore"].from_conn_string(address, index=index, ttl=readme["ttl_config"]))
    store.setup()
    for user, key, text in [("ann", "food", "I love noodles"), ("ann", "pet", "I have a dog"), ("bo", "food", "Rice")]:
        store.put(("users", user), key, {"text": text})

    kill_master(nodes)
    with readme["RedisSaver"].from_conn_string(address) as saver:
        saver.setup()
        listed = [found.checkpoint["channel_values"] for found in saver.list(readme["read_config"])]
        expect("the checkpoints after the kill", listed, [checkpoint["channel_values"]])
        saver.delete_thread(readme["read_config"]["configurable"]["thread_id"])
        expect("the checkpoints of a deleted thread", list(saver.list(readme["read_config"])), [])
        readme.run(3)
        expect("the checkpoints of the asynchronous saver", len(list(saver.list(readme["read_config"]))), 1)
    # Not the asynchronous store, whose constructor passes RedisVL 0.30 a client that it refuses.
    readme.run(4)
    readme.run(5)
    expect("an item", store.get(("users", "bo"), "food").value, {"text": "Rice"})
    expect("the namespaces", store.list_namespaces(), [("users", "ann"), ("users", "bo")])
    for question, keys in [("What do I like to eat?", ["food", "pet"]), ("Which animal is mine?", ["pet", "food"])]:
        expect(question, [item.key for item in store.search(("users", "ann"), query=question)], keys)
    store.delete(("users", "ann"), "pet")
    expect("the items that are left", [item.key for item in store.search(("users", "ann"))], ["food"])


def quick_start_redisvl(stack: ExitStack) -> None:
    """An index, the caches, the message history and the router answer through another node."""
    nodes = three_nodes(stack)
    readme = Readme(stack, "redisvl", sentinel_url(nodes))
    readme.run(2)
    # The README's queries need a price and HNSW, which its schema doesn't have.
    schema = readme["schema"]
    schema.remove_field("embedding")
    attributes = {"algorithm": "hnsw", "dims": 4, "distance_metric": "cosine", "datatype": "float32"}
    schema.add_fields(
        [{"name": "embedding", "type": "vector", "attrs": attributes}, {"name": "price", "type": "numeric"}]
    )
    readme.run(3)
    readme.run(4)
    expect("the fetched record", readme["john"], readme["data"])
    records = [
        {"id": "cheap", "user": "john", "price": 99, "embedding": [0.2, -0.3, 1.0, 0.2]},
        {"id": "dear", "user": "john", "price": 100, "embedding": [0.0, 0.0, 1.0, 0.0]},
        {"id": "other", "user": "mei", "price": 500, "embedding": [0.0, -1.0, 1.0, 0.0]},
    ]
    readme["index"].load(records, id_field="id")
    readme.run(9, stop="llmcache.check")
    readme.run(11, stop="history.get_recent")
    readme.run(12, stop="router(")

    kill_master(nodes)
    readme.run(5)
    expect("the nearest", [found["id"] for found in readme["results"]], ["user:cheap", "user:dear", "user:other"])
    readme.run(6)
    expect("the nearest under a filter", [found["id"] for found in readme["results"]], ["user:dear"])
    readme.run(9, start="llmcache.check")
    expect("the cached answer", [hit["response"] for hit in readme["response"]], ["Paris"])
    expect("the answers to another question", readme["llmcache"].check(prompt="How do bees find flowers?"), [])
    readme.run(10)
    expect("the cached embedding", readme["cached_embedding"], readme["embedding"])
    latest, relevant, of_user, _ = readme.run(11, start="history.get_recent")
    expect("the role of the latest message", [message["role"] for message in latest], ["llm"])
    expect(
        "whether the relevant one has the subject", ["weather" in message["content"] for message in relevant], [True]
    )
    expect("the roles of the user's messages", [message["role"] for message in of_user], ["user", "user"])
    routes = [readme["router"](text).name for text in ("hello!", "goodbye!", "How do bees find flowers?")]
    expect("the routes", routes, ["greeting", "farewell", None])


def quick_start_langchain(stack: ExitStack) -> None:
    """The vector store, the caches and the chat history answer through another node."""
    nodes = three_nodes(stack)
    readme = Readme(stack, "langchain-redis", sentinel_url(nodes))
    base = import_module("langchain_core.embeddings").Embeddings
    readme.variables["embeddings"] = type("MiniLM", (Embeddings, base), {})()
    # Only this configuration has the field on which the README filters.
    readme.run(8)
    readme.run(5, stop="query =", omit=["Embeddings()", "config = "])
    texts = ["Sample query about atoms", "Sample query"]
    readme["vector_store"].add_texts(texts, metadatas=[{"category": "science"}, {"category": "art"}])
    # The README misspells this parameter.
    readme.blocks[6] = readme.blocks[6].replace("embedding=", "embeddings=")
    readme.run(6, omit=["Embeddings()", "langchain_cache =", "llm ="])
    expect("the cached answer", [answer.text for answer in readme["cached_result"]], ["cached_response"])
    readme["semantic_cache"].update("How tall is Mount Everest?", "model", [readme["Generation"](text="8,849 m")])
    readme.run(7, stop="messages =")

    kill_master(nodes)
    readme.run(5, start="query =", stop="max_marginal")
    expect("the nearest", [found.page_content for found in readme["docs"]], texts[::-1])
    expect("the distance of the same text", round(readme["docs_and_scores"][0][1], 4), 0)
    expect("the nearest under a filter", [found.page_content for found in readme["filtered_docs"]], texts[:1])
    readme.run(5, start="max_marginal")
    expect("the first of two diverse results", [found.page_content for found in readme["docs"]][:-1], texts[1:])
    answers = readme["semantic_cache"].lookup("How high is Mount Everest?", "model")
    expect("the answer to a similar question", [answer.text for answer in answers or []], ["8,849 m"])
    expect("the answer to another question", readme["semantic_cache"].lookup("Who wrote Emma?", "model"), None)
    readme.run(7, start="messages =", stop="history.clear")
    expect("the messages", [message.type for message in readme["messages"]], ["human", "ai", "system"])
    expect(
        "the messages that were found",
        [found["content"] for found in readme["results"]],
        [readme["messages"][1].content],
    )
    expect("the number of messages", readme["message_count"], 3)
    readme.run(7, start="history.clear", stop="history.delete")
    expect("the messages of a cleared history", readme["history"].messages, [])
    readme.run(7, start="history.delete")


def quick_start_redis_om(stack: ExitStack) -> None:
    """Hashes and JSON documents are found. The library has no Sentinel URL, so it is another node that is killed."""
    nodes = three_nodes(stack)
    # The library reads this when it is first imported.
    os.environ["REDIS_OM_URL"] = url(nodes[1])
    readme = Readme(stack, "redis-om", "")
    # The library itself refuses the README's queries, unless their fields and the embedded model are marked.
    readme.variables["Field"] = import_module("redis_om").Field
    readme.blocks[3] = re.sub(r"(last_name: str|age: int)", r"\1 = Field(index=True)", readme.blocks[3])
    readme.blocks[4] = readme.blocks[4].replace("(EmbeddedJsonModel)", "(EmbeddedJsonModel, index=True)")
    # The README's first model can't be saved, because it isn't declared with an index. This one can.
    readme.run(3, stop="Migrator().run")
    readme.run(1, start="andrew =")
    readme["andrew"].delete(readme["andrew"].pk)

    def save(last_name: str, age: int, **more: object) -> None:
        today, email = datetime.date(2020, 1, 1), "someone@example.com"
        readme["Customer"](first_name="A", last_name=last_name, email=email, join_date=today, age=age, **more).save()

    def ages(customers: Any) -> list[int]:
        return sorted(customer.age for customer in customers)

    # Before the index exists.
    save("Brookins", 38)
    save("Smith", 100)
    readme.run(3, start="Migrator().run", stop="Customer.find")
    save("Smith", 20)
    save("Wang", 100)

    nodes[0].kill()
    found = readme.run(3, start="Customer.find")
    expect("the ages of the hashes", list(map(ages, found)), [[38], [20, 100, 100], [38, 100]])
    readme.run(4, stop="Customer.find")
    for age, city, state in [(1, "San Antonio", "TX"), (2, "San Antonio", "NM"), (3, "Austin", "TX")]:
        address = readme["Address"](address_line_1="1 Elm St", city=city, state=state, country="US", postal_code="1")
        save("Lee", age, address=address)
    (query,) = readme.run(4, start="Customer.find")
    expect("the ages of the documents", ages(query.all()), [1])
