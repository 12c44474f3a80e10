"""mem0's Valkey store, with each type of index. The argument is a node's URL."""

import sys

from goods import GOODS, WORDS, embed
from mem0.vector_stores.valkey import ValkeyDB

from harness.checks import expect


def scenario(url: str, index_type: str) -> None:
    # Only the first store creates the index.
    for item in GOODS:
        store = ValkeyDB(url, index_type, len(WORDS), index_type=index_type)
        store.insert([embed(item.text)], [{"data": item.text, "user_id": item.shop, "price": item.price}], [item.key])

    def near_tea(**filters: str) -> list[str]:
        return [found.payload["data"] for found in store.search("tea", embed("tea"), filters=filters)]

    expect("the number of memories", int(store.col_info()["num_docs"]), 3)
    expect("the nearest", near_tea(), ["tea", "tea rice", "salt"])
    expect("the nearest of one user", near_tea(user_id="south"), ["tea", "salt"])
    expect("a memory's metadata", store.get("item-1").payload["price"], 20)
    # The library lists by the cosine distance from a vector of zeros.
    (listed,) = store.list({"user_id": "south"})
    expect("the memories of one user", sorted(found.id for found in listed), ["item-2", "item-3"])

    store.update("item-2", embed("tea tea salt"), {"data": "tea tea salt"})
    store.delete("item-3")
    expect("the nearest after the changes", near_tea(), ["tea tea salt", "tea rice"])

    expect("the results of two drops", [store.delete_col(), store.delete_col()], [True, False])
    expect("the indexes", store.list_cols(), [])


if __name__ == "__main__":
    scenario(sys.argv[1], "hnsw")
    scenario(sys.argv[1], "flat")
