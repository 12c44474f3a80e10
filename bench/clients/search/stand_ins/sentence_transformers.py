"""Stands in for the package of this name, which needs PyTorch. Every model is all-MiniLM-L6-v2, in ONNX Runtime."""

from functools import cache
from typing import Any

import numpy as np
from semantic_search import Embedder

# That of RedisVL's default models. The added zeros change no distance.
DIMENSIONS = 768

embedder = cache(Embedder)


class SentenceTransformer:
    def __init__(self, name: str, **_: object) -> None:
        self.padding = 0 if "MiniLM" in name else DIMENSIONS - 384

    def encode(self, texts: list[str], **_: object) -> Any:
        return np.array([np.pad(embed(text), (0, self.padding)) for text in texts])


@cache
def embed(text: str) -> Any:
    return embedder().embed(text)
