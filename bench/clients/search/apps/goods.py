"""The data of the Python scenarios."""

from typing import NamedTuple

WORDS = ["tea", "rice", "salt"]


class Item(NamedTuple):
    key: str
    text: str
    shop: str
    price: int


GOODS = [
    Item("item-1", "tea rice", "north", 20),
    Item("item-2", "salt", "south", 30),
    Item("item-3", "tea", "south", 10),
]


def embed(text: str) -> list[float]:
    """Counts the known words, so the order of distances can be read from the texts."""
    return [float(text.split().count(word)) for word in WORDS]
