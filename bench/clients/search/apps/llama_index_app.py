"""LlamaIndex's Redis vector store. The argument is a node's URL."""

import sys
from unittest import TestCase

from goods import GOODS, WORDS, embed
from llama_index.core.schema import NodeRelationship, RelatedNodeInfo, TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters, VectorStoreQuery
from llama_index.vector_stores.redis import RedisVectorStore
from redis import Redis
from redisvl.exceptions import RedisSearchError
from redisvl.schema import IndexSchema

from harness.checks import expect

FIELDS = [
    *({"name": name, "type": "tag"} for name in ("id", "doc_id", "shop")),
    {"name": "text", "type": "text"},
    {"name": "price", "type": "numeric"},
    {"name": "vector", "type": "vector", "attrs": {"dims": len(WORDS), "algorithm": "hnsw"}},
]


def scenario(url: str) -> None:
    schema = IndexSchema.from_dict({"index": {"name": "goods", "prefix": "goods"}, "fields": FIELDS})
    # Only the first store creates the index.
    for item in GOODS:
        store = RedisVectorStore(schema=schema, redis_url=url)
        metadata = {"shop": item.shop, "price": item.price}
        node = TextNode(id_=item.key, text=item.text, embedding=embed(item.text), metadata=metadata)
        node.relationships[NodeRelationship.SOURCE] = RelatedNodeInfo(node_id=f"{item.shop}.txt")
        store.add([node])

    def near_tea(*conditions: MetadataFilter) -> list[str]:
        filters = MetadataFilters(filters=list(conditions))
        query = VectorStoreQuery(query_embedding=embed("tea"), similarity_top_k=10, filters=filters)
        return [found.text for found in store.query(query).nodes]

    south, dear = MetadataFilter(key="shop", value="south"), MetadataFilter(key="price", operator=">", value=10)
    expect("the nearest", near_tea(), ["tea", "tea rice", "salt"])
    expect("the nearest under a filter", near_tea(south), ["tea", "salt"])
    expect("the nearest under two filters", near_tea(south, dear), ["salt"])
    expect("a node's metadata", [found.metadata["price"] for found in store.get_nodes(["item-1"])], [20])

    store.delete("south.txt")
    expect("the nodes of the other document", near_tea(), ["tea rice"])

    store.delete_index()
    expect("whether the index exists", store.index_exists(), False)
    expect("the keys", Redis.from_url(url).keys(), [])
    with TestCase().assertRaisesRegex(RedisSearchError, "Unknown index name"):
        store.delete_index()


if __name__ == "__main__":
    scenario(sys.argv[1])
