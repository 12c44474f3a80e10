#!/usr/bin/env python3
"""Finds help articles by their meaning, with an embedding model that runs on the processor.

    pip install redis numpy onnxruntime "tokenizers>=1" huggingface_hub
    examples/semantic_search.py redis://127.0.0.1:6379 "I can't remember my login" [TOPIC]

The first run downloads all-MiniLM-L6-v2 (90 MB) from Hugging Face. The articles are hashes under `article:`, and the
index is `articles`. The output is the three nearest, each with its cosine distance.
"""

import sys
from typing import Any

import numpy as np
import onnxruntime
import redis
from huggingface_hub import hf_hub_download
from redis.commands.search.query import Query
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
SCHEMA = "topic TAG text TEXT embedding VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE"
ARTICLES = [
    ("account", "Reset a forgotten password from the sign-in page."),
    ("account", "Close your account and erase your personal data."),
    ("account", "Change the email address that we write to."),
    ("billing", "Refunds reach your card within five working days."),
    ("billing", "Download an invoice for your tax return."),
    ("billing", "Cancel a subscription before it renews."),
    ("delivery", "Track a parcel that has not arrived yet."),
    ("delivery", "Send back an item that was damaged in transit."),
    ("delivery", "We ship to forty countries, and customs fees may apply."),
]


class Embedder:
    def __init__(self) -> None:
        tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
        tokenizer.padding = None
        self.tokenizer = tokenizer.compile()
        self.session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))

    def embed(self, text: str) -> Any:
        """The mean of the tokens' vectors, as 384 floats of 32 bits with a length of 1."""
        ids = np.array([self.tokenizer.encode(text).ids], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        mean = self.session.run(None, inputs)[0][0].mean(axis=0)
        return mean / np.linalg.norm(mean)


def main(url: str, question: str, topic: str | None = None) -> None:
    client: Any = redis.Redis.from_url(url, protocol=2)
    embedder = Embedder()
    if b"articles" not in client.execute_command("FT._LIST"):
        client.execute_command(f"FT.CREATE articles ON HASH PREFIX 1 article: SCHEMA {SCHEMA}")
    for number, (its_topic, text) in enumerate(ARTICLES):
        fields = {"topic": its_topic, "text": text, "embedding": embedder.embed(text).tobytes()}
        client.hset(f"article:{number}", mapping=fields)

    # There is no need to wait for the index: a search sees every write that has been acknowledged.
    candidates = "@topic:{$topic}" if topic else "*"
    query = Query(f"({candidates})=>[KNN 3 @embedding $vector AS distance]")
    query.sort_by("distance").return_fields("distance", "text").dialect(2)
    parameters = {"vector": embedder.embed(question).tobytes(), "topic": topic or "any"}
    for article in client.ft("articles").search(query, parameters).docs:
        print(f"{float(article.distance):.2f}  {article.text}")


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
