"""The search commands of redis-py 5. The argument is a node's URL."""

import sys
from array import array
from typing import Any
from unittest import TestCase

from goods import GOODS, WORDS, embed
from redis import Redis, ResponseError
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.field import NumericField, TagField, TextField, VectorField
from redis.commands.search.query import Query

from harness.checks import expect


def vector(text: str) -> bytes:
    return array("f", embed(text)).tobytes()


def scenario(url: str) -> None:
    # The type check has a later version's annotations.
    client: Any = Redis.from_url(url)
    index = client.ft("goods")
    attributes = {"TYPE": "FLOAT32", "DIM": len(WORDS), "DISTANCE_METRIC": "COSINE"}
    fields = [TextField("text"), TagField("shop"), NumericField("price"), VectorField("vector", "FLAT", attributes)]
    index.create_index(fields)
    for count, item in enumerate(GOODS, 1):
        client.hset(item.key, mapping={**item._asdict(), "vector": vector(item.text)})
        expect("the number of documents", int(index.info()["num_docs"]), count)

    def texts(query: Query, **parameters: bytes) -> list[str]:
        return [found.text for found in index.search(query, parameters or None).docs]

    expect("the matches of a word", texts(Query("tea").sort_by("price")), ["tea", "tea rice"])
    expect("the matches of two filters", texts(Query("@shop:{south} @price:[(10 +inf]")), ["salt"])
    nearest = Query("*=>[KNN 2 @vector $wanted AS distance]").sort_by("distance").dialect(2)
    expect("the nearest", texts(nearest, wanted=vector("tea")), ["tea", "tea rice"])
    rows = index.aggregate(AggregateRequest().group_by("@shop", reducers.sum("@price"))).rows
    expect("the sums", {row[1]: row[3] for row in rows}, {b"north": b"20", b"south": b"40"})

    client.delete("item-3")
    expect("the matches after a deletion", texts(Query("tea")), ["tea rice"])

    # This version sends an empty argument in the place of DD.
    index.dropindex()
    expect("the keys after a drop", sorted(client.keys()), [b"item-1", b"item-2"])
    with TestCase().assertRaisesRegex(ResponseError, "Unknown index name"):
        index.dropindex()
    index.create_index(fields)
    expect("the matches in a new index", texts(Query("tea")), ["tea rice"])
    index.dropindex(delete_documents=True)
    expect("the keys after a drop with the documents", client.keys(), [])


if __name__ == "__main__":
    scenario(sys.argv[1])
