"""The cases of `system-tests/memory` for search: large indexes, queries, rows and cursors."""

import random
import time
from collections.abc import Callable
from functools import partial

from harness.checks import expect, require, wait_until
from harness.nodes import wait_until_balanced

from .loads import fill, send_to_own_node, settled, then_snapshot
from .recipes import OK
from .survival import (
    MB,
    MIB,
    PATIENCE_S,
    Case,
    Request,
    Trial,
    Words,
    exchange,
    in_parallel,
    is_oom,
)


def write_documents(trial: Trial, count: int, text: Callable[[int], str]) -> None:
    with trial.connect() as client:
        client.pipeline(["HSET", f"document:{number}", "text", text(number)] for number in range(count))


def create_index(trial: Trial, *schema: str) -> bool:
    """Creates an index of the documents, and waits until its build ends or stalls. Returns false if it was refused."""
    if not trial.send(Request(["FT.CREATE", "index", "PREFIX", 1, "document:", "SCHEMA", *schema], OK)):
        return False
    settled(partial(trial.ask, "FT.INFO", "index"), 1)
    return True


def index_of_ids(trial: Trial) -> None:
    """Every word of the 28 MB is unique, so the index is many times larger than the documents."""
    trial.start(1)
    write_documents(trial, 3500, lambda document: " ".join(f"{document * 1000 + n:07x}" for n in range(1000)))
    if create_index(trial, "text", "TEXT"):
        trial.restart()
        trial.ask("FT.DROPINDEX", "index")


def second_index(trial: Trial) -> None:
    """An index that fits is built again after a restart, although a newer one doesn't fit beside it."""
    trial.start(1, cap_bytes=256 * MIB)
    create = ["SCHEMA", "text", "TEXT"]
    trial.ask("FT.CREATE", "first", *create)
    with trial.connect() as client:
        for first in range(0, MB, 100):
            texts = {
                number: " ".join(f"w{number}x{word}" for word in range(20)) for number in range(first, first + 100)
            }
            if any(map(is_oom, exchange(client, [["HSET", number, "text", text] for number, text in texts.items()]))):
                break

    def finds() -> bool:
        with trial.connect() as client:
            [reply] = exchange(client, [["FT.SEARCH", "first", "w1000x5", "NOCONTENT"]])
            return isinstance(reply, list) and reply[0] == 1

    trial.ask("FT.CREATE", "second", *create)
    time.sleep(3)
    require(finds(), "the first index doesn't serve beside the second")
    trial.restart()
    wait_until("the first index serves", finds, PATIENCE_S, 0.5)


def search_cursors(count: int, size: int, trial: Trial) -> None:
    """Each cursor keeps the rows of all documents, and no client reads beyond the first row."""
    trial.start(1)
    text = "v" * 1000
    write_documents(trial, size // len(text), lambda _: text)
    expect("the index was created", create_index(trial, "other", "TAG"), True)
    request = Request(
        ["FT.AGGREGATE", "index", "*", "LOAD", 1, "@text", "WITHCURSOR", "COUNT", 1],
        lambda reply: reply[0][1:] == [[b"text", text.encode()]] and reply[1] != 0,
    )
    for _ in range(count):
        trial.send(request)


def searches_from_many_clients(trial: Trial) -> None:
    """Every shard returns a whole page of rows, so a search needs many times the size of its reply."""
    trial.start(3, "--election-timeout=5s", cap_bytes=256 * MIB, shards=8)
    wait_until_balanced(trial.nodes)
    trial.ask("FT.CREATE", "index", "PREFIX", 1, "document:", "SCHEMA", "number", "NUMERIC", "SORTABLE")
    with trial.connect() as client:
        for first in range(0, 10_000, 100):
            client.pipeline(
                ["HSET", f"document:{n}", "number", n, "text", b"v" * 5000] for n in range(first, first + 100)
            )
    fill(trial, 100_000)
    trial.served = 0
    for rows in (100, 500, 10_000):
        search = Request(["FT.SEARCH", "index", "*", "SORTBY", "number", "LIMIT", 0, rows], partial(has_rows, rows))
        in_parallel(48, partial(send_to_own_node, trial, search))
    require(trial.served >= 48, "the small searches were refused")


def has_rows(count: int, reply: list[object]) -> bool:
    return reply[1::2] == [b"document:%d" % number for number in range(count)]


def search_with_many_terms(trial: Trial) -> None:
    """Each prefix stands for hundreds of words, and adds to the score of hundreds of documents."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    draw = random.Random(1)
    words = ["".join(draw.choices("abcdefghijklmnop", k=6)) for _ in range(60_000)]
    write_documents(trial, 3000, lambda _: " ".join(draw.choices(words, k=50)))
    expect("the index was created", create_index(trial, "text", "TEXT"), True)

    def search(terms: int) -> Request:
        query = "|".join(word[:2] + "*" for word in words[:terms])
        return Request(["FT.SEARCH", "index", query, "NOCONTENT"], lambda reply: reply[0] == 3000)

    trial.prepare([search(300)])
    trial.send(search(30_000))
    fill(trial, 20_000)
    in_parallel(30, lambda _: trial.send(search(1000)))
    in_parallel(30, lambda _: trial.send(search(30_000)))


def search_of_one_large_hash(trial: Trial) -> None:
    """A single row is too large, because its hash is, or because the query names one field many times."""
    trial.start(1, cap_bytes=256 * MIB)
    for number in range(80):
        trial.ask("HSET", "document:0", f"field-{number}", b"v" * MB)
    expect("the index was created", create_index(trial, "other", "TAG"), True)
    repeated = [word for number in range(300) for word in ("field-0", "AS", f"copy-{number}")]
    trial.send(Request(["FT.SEARCH", "index", "*"], bool))
    trial.send(Request(["FT.SEARCH", "index", "*", "RETURN", len(repeated), *repeated], bool))
    trial.send(Request(["FT.AGGREGATE", "index", "*", "LOAD", len(repeated), *repeated], bool))
    trial.prepare(
        [Request(["FT.SEARCH", "index", "*", "RETURN", 1, "field-0"], [1, b"document:0", [b"field-0", b"v" * MB]])]
    )


def large_aggregations(trial: Trial) -> None:
    """The rows of each shard would fit alone. A reply and a reducer can be far larger than their rows."""
    trial.start(1, cap_bytes=256 * MIB, shards=16)
    write_documents(trial, 4000, lambda number: f"{number:05000}")
    expect("the index was created", create_index(trial, "other", "TAG"), True)
    copies = [word for number in range(12) for word in ("@text", "AS", f"copy{number}")]
    longer: Words = ["LOAD", 2, "@text", "@__key", "APPLY", f'format("{"%s" * 15}"{", @text" * 15})', "AS", "long"]
    pipelines: list[Words] = [
        ["LOAD", len(copies), *copies],
        ["APPLY", 1, "AS", "n" * 100_000],
        [*longer, "GROUPBY", 1, "@__key", "REDUCE", "FIRST_VALUE", 1, "@long"],
    ]
    for steps in pipelines:
        trial.send(Request(["FT.AGGREGATE", "index", "*", *steps], bool))
    trial.prepare([Request(["FT.AGGREGATE", "index", "*", "LOAD", 1, "@text"], lambda reply: len(reply) == 4001)])


def many_vector_indexes(trial: Trial) -> None:
    """One transaction of 9 MB would add 370 MB of vectors to the indexes."""
    trial.start(1, cap_bytes=256 * MIB)
    field: Words = ["vector", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1536, "DISTANCE_METRIC", "L2"]
    for number in range(40):
        trial.prepare([Request(["FT.CREATE", f"index-{number}", "PREFIX", 1, "document:", "SCHEMA", *field], OK)])
    trial.send(*(Request(["HSET", f"document:{number}", "vector", b"AAAA" * 1536], 1) for number in range(1500)), in_multi=True)
    settled(partial(trial.ask, "FT.INFO", "index-0"), 1)


def indexed_transaction(trial: Trial) -> None:
    """One transaction of 17 MB has 2.5 million distinct words."""
    trial.start(1, cap_bytes=256 * MIB)
    expect("the index was created", create_index(trial, "text", "TEXT"), True)
    texts = (" ".join(f"{MB + document * 1000 + word:x}" for word in range(1000)) for document in range(2500))
    trial.send(*(Request(["HSET", f"document:{number}", "text", text], 1) for number, text in enumerate(texts)), in_multi=True)
    settled(partial(trial.ask, "FT.INFO", "index"), 1)


def indexed_transaction_on_many_shards(trial: Trial) -> None:
    """One transaction of 9 MB has 3 million distinct pairs of Chinese characters, and eight shards index them."""
    trial.start(1, cap_bytes=256 * MIB, shards=8)
    expect("the index was created", create_index(trial, "text", "TEXT"), True)
    characters, chance = [chr(code) for code in range(0x4E00, 0x9FA5)], random.Random(1)
    texts = ["".join(chance.choices(characters, k=2000)) for _ in range(1500)]
    trial.send(*(Request(["HSET", f"document:{at}", "text", text], 1) for at, text in enumerate(texts)), in_multi=True)
    settled(partial(trial.ask, "FT.INFO", "index"), 1)


def many_indexes_of_small_keys(trial: Trial) -> None:
    """Each of 300 indexes would list all 10,000 keys of one small transaction."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    for number in range(300):
        trial.prepare([Request(["FT.CREATE", f"index-{number}", "PREFIX", 1, "document:", "SCHEMA", "tag", "TAG"], OK)])
    trial.send(*(Request(["HSET", f"document:{at}", "tag", "one"], 1) for at in range(10_000)), in_multi=True)
    settled(partial(trial.ask, "FT.INFO", "index-0"), 1)
    expect("the oldest index", trial.ask("FT.SEARCH", "index-0", "@tag:{one}", "LIMIT", 0, 0), [10_000])


def filter_with_many_copies(trial: Trial) -> None:
    """The FILTER of an index names a value of 4 MB 300 times."""
    trial.start(1, cap_bytes=192 * MIB)
    condition = " || ".join(["@text == 'one'"] * 150 + ["upper(@text) == 'ONE'"] * 150)
    trial.prepare([Request(["FT.CREATE", "index", "FILTER", condition, "SCHEMA", "tag", "TAG"], OK)])
    fill(trial, 20_000)
    trial.delete(*(f"20000:{batch}:{number}" for batch in range(40) for number in range(24)))
    trial.prepare([Request(["HSET", "key", "tag", "one", "text", "v" * 4 * MB], 2)])


def delete_document_without_room(trial: Trial) -> None:
    """One document has more distinct words than fit. Its deletion must make the node and the index usable again."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    trial.prepare(Request(["SET", key, b"v" * 100_000], OK) for key in range(600))
    expect("the index was created", create_index(trial, "text", "TEXT"), True)
    trial.prepare([Request(["HSET", "document:1", "text", " ".join(f"u{word:x}" for word in range(1_100_000))], 1)])
    # This search begins to wait before the index runs out of room.
    expect("the search was served", trial.send(Request(["FT.SEARCH", "index", "u1"], bool)), False)
    settled(partial(trial.ask, "FT.INFO", "index"), 2)
    trial.delete("document:1")
    settled(partial(trial.ask, "FT.INFO", "index"), 2)
    trial.prepare([Request(["HSET", "document:2", "text", "one"], 1), Request(["FT.SEARCH", "index", "u1"], [0])])


def complete_newer_index(trial: Trial) -> None:
    """A newer index is complete when an older one needs its memory. The older one must serve, also after a restart."""
    trial.start(1, cap_bytes=256 * MIB, shards=4)
    for name in ("older", "newer"):
        trial.prepare([Request(["FT.CREATE", name, "PREFIX", 1, name, "SCHEMA", "text", "TEXT"], OK)])

    def serves(name: str) -> bool:
        with trial.connect() as client:
            return exchange(client, [["FT.SEARCH", name, "common", "LIMIT", 0, 0]]) == [[8]]

    for name in ("newer", "older"):
        texts = ["common " + " ".join(f"{MB * key + word:x}" for word in range(90_000)) for key in range(8)]
        writes = [Request(["HSET", f"{name}{key}", "text", text], 1) for key, text in enumerate(texts)]
        require(trial.send(*writes, in_multi=True), "the case's data was refused")
        wait_until(f"the {name} index serves", partial(serves, name), PATIENCE_S)
    trial.restart()
    wait_until("the older index serves again", partial(serves, "older"), PATIENCE_S)


def searches_beside_backlog(trial: Trial) -> None:
    """A search indexes recent large writes in its own fork, where each new word copies a part of a large dictionary."""
    trial.start(1, cap_bytes=256 * MIB, shards=2)
    expect("the index was created", create_index(trial, "text", "TEXT"), True)
    write_documents(trial, 550, lambda document: " ".join(f"{document * 1000 + word:x}" for word in range(1000)))

    def write_and_search(client: int) -> None:
        for turn in range(12):
            text = " ".join(f"{client}x{turn}x{word:x}" for word in range(16_000))
            write = Request(["HSET", f"document:large-{client}", "text", text], lambda added: added in (0, 1))
            trial.send(write, Request(["FT.SEARCH", "index", "ff", "LIMIT", 0, 0], [1]))

    in_parallel(8, write_and_search)
    expect("the number of refused requests", trial.refused, 0)


def searches_in_long_text(words: int, clients: int, query: Words, trial: Trial) -> None:
    """Each of many searches passes over all words of one text of many megabytes."""
    trial.start(1, cap_bytes=256 * MIB)
    write_documents(trial, 1, lambda _: "aa " * words)
    expect("the index was created", create_index(trial, "text", "TEXT"), True)
    trial.prepare(Request(["SET", key, b"v" * 100_000], OK) for key in range(600))
    in_parallel(clients, lambda _: trial.send(Request(["FT.SEARCH", "index", *query], lambda reply: reply[0] == 1)))


def search_with_repeated_matches(trial: Trial) -> None:
    """A path of 5 kB matches the one value of a tiny document 1.4 million times."""
    trial.start(1, cap_bytes=192 * MIB)
    path = "$" + f"[{','.join('0' * 1200)}]" * 2
    trial.ask("JSON.SET", "key", "$", '[["one"]]')
    fill(trial, 20_000)
    trial.delete(*(f"20000:{batch}:{number}" for batch in range(40) for number in range(12)))
    trial.ask("FT.CREATE", "index", "ON", "JSON", "SCHEMA", "$[0][0]", "AS", "tag", "TAG")
    settled(partial(trial.ask, "FT.INFO", "index"), 1)
    with trial.connect() as client:
        [reply] = exchange(client, [["FT.SEARCH", "index", "*", "RETURN", 1, path]])
    require("search-matches-bytes-max" in str(reply), f"the search must fail with its limit, not with {reply!r:.200}")
    trial.ask("FT.CREATE", "other", "ON", "JSON", "SCHEMA", path, "AS", "tag", "TAG")
    settled(partial(trial.ask, "FT.INFO", "other"), 1)


def inherited_document(element: str, size: int, trial: Trial) -> None:
    """A document has grown under a larger cap, far beyond the size of one request under the present cap."""
    trial.start(1, cap_bytes=2048 * MIB)
    trial.ask("JSON.SET", "key", "$", '{"tag":"one","all":[]}')
    count = 1 + 100_000 // (len(element) + 200)
    while trial.ask("MEMORY", "USAGE", "key") < size:
        total = trial.ask("JSON.ARRAPPEND", "key", "$.all", *[element] * count)
    then_snapshot(lambda _: None, trial)
    trial.restart(256 * MIB)
    trial.ask("FT.CREATE", "index", "ON", "JSON", "SCHEMA", "$.tag", "AS", "tag", "TAG")
    settled(partial(trial.ask, "FT.INFO", "index"), 1)
    reads: list[Words] = [
        ["FT.SEARCH", "index", "*"],
        ["FT.AGGREGATE", "index", "*", "LOAD", 1, "$"],
        ["JSON.GET", "key"],
        ["DUMP", "key"],
    ]
    for read in reads:
        trial.send(Request(read, bool))
    expect("a small part", trial.ask("FT.SEARCH", "index", "*", "RETURN", 1, "tag"), [1, b"key", [b"tag", b"one"]])
    dump = trial.directory / "dump.rdb"
    trial.run_subcommand("export", str(dump))
    require(dump.stat().st_size > total[0] * len(element), "the export lacks the document")
    trial.run_subcommand("backup", "create", str(trial.directory / "backups"))
    trial.prepare([Request(["JSON.DEL", "key", "$.all[0]"], 1, ["JSON.ARRLEN", "key", "$.all"], [total[0] - 1])])
    then_snapshot(lambda _: None, trial)


CASES: dict[str, Case] = {
    "inherited-objects": partial(inherited_document, '{"id":1}', 85 * MB),
    "inherited-strings": partial(inherited_document, f'"{"v" * 1000}"', 85 * MB),
    "large-aggregations": large_aggregations,
    "many-vector-indexes": many_vector_indexes,
    "indexed-transaction": indexed_transaction,
    "indexed-eight-shards": indexed_transaction_on_many_shards,
    "delete-large-document": delete_document_without_room,
    "complete-newer-index": complete_newer_index,
    "searches-beside-backlog": searches_beside_backlog,
    "phrases-in-long-text": partial(searches_in_long_text, 2_700_000, 16, ['"aa aa"', "NOCONTENT"]),
    "highlights-in-long-text": partial(searches_in_long_text, 5_000_000, 4, ["aa", "HIGHLIGHT"]),
    "many-small-indexes": many_indexes_of_small_keys,
    "filter-with-copies": filter_with_many_copies,
    "search-repeated-matches": search_with_repeated_matches,
    "search-of-large-hash": search_of_one_large_hash,
    "many-large-searches": searches_from_many_clients,
    "second-index": second_index,
    "index-of-ids": index_of_ids,
    "search-with-many-terms": search_with_many_terms,
    "few-large-cursors": partial(search_cursors, 4, 80 * MB),
    "many-cursors": partial(search_cursors, 30, 20 * MB),
}
