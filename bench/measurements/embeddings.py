"""Real embeddings: all-MiniLM-L6-v2 applied to the definitions of WordNet 3.0 (Copyright 2006 by Princeton University)."""

import itertools
import os
import pathlib
import random

import huggingface_hub
import numpy
import onnxruntime
import tokenizers
from numpy.typing import NDArray

from harness.checks import Failure

from .tables import say

Vectors = NDArray[numpy.float32]

MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384
BATCH = 64
CACHE = pathlib.Path(__file__).resolve().parents[2] / "target" / "embeddings"
# WNSEARCHDIR is WordNet's own variable for this directory.
WORDNET = pathlib.Path(os.environ.get("WNSEARCHDIR", "/usr/share/wordnet"))


def definitions(count: int) -> list[str]:
    """Distinct definitions without their examples. A smaller count gives a prefix of a larger one."""
    files = sorted(WORDNET.glob("data.*"))
    if not files:
        raise Failure(f"WordNet isn't in {WORDNET}: apt-get install wordnet-base, or set WNSEARCHDIR")
    lines = (line for file in files for line in file.read_text().splitlines() if " | " in line)
    texts = sorted({line.partition(" | ")[2].partition('"')[0].strip("; ").lower() for line in lines} - {""})
    if count > len(texts):
        raise Failure(f"{count:,} texts are needed, and WordNet has {len(texts):,}")
    random.Random(0).shuffle(texts)
    return texts[:count]


def embed(texts: list[str]) -> Vectors:
    """One vector of length 1 for each text: the mean over its tokens, as the model's card prescribes."""
    tokenizer = tokenizers.Tokenizer.from_pretrained(MODEL).compile()
    model = onnxruntime.InferenceSession(huggingface_hub.hf_hub_download(MODEL, "onnx/model.onnx"))
    tokens = [tokenizer.encode(text, padding=None).ids for text in texts]
    vectors = numpy.empty((len(texts), DIMENSIONS), dtype=numpy.float32)
    # Texts of one length share a batch, so nothing is padded.
    by_length = sorted(range(len(texts)), key=lambda row: len(tokens[row]))
    for _, group in itertools.groupby(by_length, key=lambda row: len(tokens[row])):
        while rows := list(itertools.islice(group, BATCH)):
            ids = numpy.array([tokens[row] for row in rows], dtype=numpy.int64)
            inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
            vectors[rows] = model.run(None, inputs)[0].mean(axis=1)
    vectors /= numpy.linalg.norm(vectors, axis=1, keepdims=True)
    return vectors


def embeddings(count: int) -> Vectors:
    """The vectors of the first `count` definitions, from the cache if it has enough."""
    file = CACHE / "wordnet-all-MiniLM-L6-v2.npy"
    if not file.exists() or len(numpy.load(file, mmap_mode="r")) < count:
        texts = definitions(count)
        say(f"embedding {count:,} texts, once, into {file}")
        CACHE.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(".partial.npy")
        numpy.save(partial, embed(texts))
        partial.replace(file)
    vectors: Vectors = numpy.load(file)[:count]
    return vectors
