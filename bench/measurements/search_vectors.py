"""Nearest neighbours among real embeddings: FLAT beside faiss, HNSW beside hnswlib, and recall under filters."""

import bisect
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache, partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple

import faiss
import hnswlib
import numpy

from harness.checks import expect, require
from harness.nodes import SHARDS, Node, start_cluster
from harness.resp import Word, encode

from .embeddings import DIMENSIONS, Vectors, embeddings
from .load import in_turns
from .raw import Searcher, TimedQueries, found, rates, turn_cells
from .search import create_index, say_target, wait_until_indexed
from .servers import pour
from .sides import wait_until_idle
from .tables import Ratio, median_cell, say, table

HEAD = ["", "ef", "recall", "queries per second", "processor, µs", "÷ the library"]
VECTORS, QUERIES = 50_000, 1_000
QUICK_VECTORS, QUICK_QUERIES = 2_000, 100
K, M, EF_CONSTRUCTION = 10, 16, 200
RECALL, EF_MAX = 0.95, 4096
TARGETS = {"FLAT": 0.9, "HNSW": 0.7}
# The percentages of the documents that pass. A document's `bucket` is its number modulo 100.
FILTERS, ALL = (1, 50), 100
# Sums of FLOAT32 differ by their order, so a neighbour this close to the tenth is as good.
TIE = 1e-5
# An exact search is slow, and a sample shows that it is exact.
EXACT_CHECKS = 100


class Case(NamedTuple):
    """One way to answer the queries. `neighbours` takes the documents out of a result of `answer`."""

    answer: Callable[[Any], Any]
    queries: Sequence[Any]
    neighbours: Callable[[Any], list[int]]
    cpu_seconds: Callable[[], float]
    ef: int | None = None
    percent: int = ALL


class Truth:
    """The similarity of every query to every document."""

    def __init__(self, vectors: Vectors, queries: Vectors) -> None:
        self._similarities = queries @ vectors.T
        buckets = numpy.arange(len(vectors)) % ALL
        self._least = {
            percent: numpy.partition(self._similarities[:, buckets < percent], -K)[:, -K] - TIE
            for percent in (*FILTERS, ALL)
        }

    def recall(self, case: Case) -> float:
        """The share of the true neighbours that it finds. Fails if it returns a document that the filter excludes."""
        queries, hits = case.queries if case.ef else case.queries[:EXACT_CHECKS], 0
        for nth, query in enumerate(queries):
            documents = case.neighbours(case.answer(query))
            require(len(set(documents)) == len(documents) <= K, f"repeated or too many neighbours: {documents}")
            require(all(each % ALL < case.percent for each in documents), f"a filter was ignored: {documents}")
            hits += int((self._similarities[nth, documents] >= self._least[case.percent][nth]).sum())
        return hits / (K * len(queries))

    def smallest_ef(self, case_at: Callable[[int], Case]) -> int:
        """The smallest that reaches RECALL, given that recall rises with ef."""
        reaches = cache(lambda ef: self.recall(case_at(ef)) >= RECALL)
        enough = K
        while not reaches(enough):
            enough *= 2
            require(enough <= EF_MAX, f"no ef up to {enough // 2} gives a recall of {RECALL}")
        return bisect.bisect_left(range(enough), True, lo=max(K, enough // 2), key=reaches)


def of_search_vectors(binary: Path, folder: Path, options: Namespace) -> list[str]:
    say("\nvectors")
    count = options.vectors or (QUICK_VECTORS if options.quick else VECTORS)
    require(count >= K * ALL, f"the narrow filter needs at least {K * ALL:,} vectors")
    embedded = embeddings(count + (QUICK_QUERIES if options.quick else QUERIES))
    vectors, queries = embedded[:count], embedded[count:]
    truth = Truth(vectors, queries)
    with ExitStack() as stack:
        nodes = {
            name: _loaded(stack, binary, folder / str(shards), shards, vectors)
            for name, shards in (("1 shard", 1), (f"{SHARDS} shards", SHARDS))
        }
        # The nodes build their graphs meanwhile.
        their_graph = _hnswlib(vectors, queries)
        flat = {f"faiss {version('faiss-cpu')}": _faiss(vectors, queries)}
        graph = {f"hnswlib {version('hnswlib')}": their_graph(truth.smallest_ef(their_graph))}
        filtered: dict[str, Case] = {}
        for name, node in nodes.items():
            for algorithm in TARGETS:
                wait_until_indexed(node, algorithm, count)
            say(f"  {name}: loaded and indexed in {node.process.cpu_seconds():.0f} s of processor time")
        for name, node in nodes.items():
            ours = partial(_sihai, node, Searcher(stack, node.port), queries)
            ef = truth.smallest_ef(ours)
            flat[name], graph[name] = ours(None), ours(ef)
            filtered |= {f"{name}, a filter that {percent} % pass": ours(ef, percent) for percent in FILTERS}
        wait_until_idle([node.process for node in nodes.values()])
        rows = [*_rows("FLAT", flat, truth, options), *_rows("HNSW", graph | filtered, truth, options)]
        ping_us = _ping_us(stack, nodes["1 shard"], options)
    note = (
        f"{count:,} vectors and {len(queries):,} queries. Each of Sihai's queries includes a round trip; "
        f"that of a `PING` takes {ping_us} µs."
    )
    return [*table(HEAD, rows), "", note, ""]


def _loaded(stack: ExitStack, binary: Path, folder: Path, shards: int, vectors: Vectors) -> Node:
    """A node with an index for each algorithm, which is also its name."""
    (node,) = start_cluster(stack, folder, 1, binary=binary, shards=shards)
    pour(node.port, (("HSET", f"doc:{n}", "bucket", n % ALL, "vector", row.tobytes()) for n, row in enumerate(vectors)))
    for algorithm, own in (("FLAT", ()), ("HNSW", ("M", M, "EF_CONSTRUCTION", EF_CONSTRUCTION))):
        attributes: tuple[Word, ...] = ("TYPE", "FLOAT32", "DIM", DIMENSIONS, "DISTANCE_METRIC", "IP", *own)
        create_index(node, algorithm, ["bucket", "NUMERIC", "vector", "VECTOR", algorithm, len(attributes), *attributes])
    return node


def _sihai(node: Node, searcher: Searcher, queries: Vectors, ef: int | None, percent: int = ALL) -> Case:
    """HNSW at `ef`, or without one FLAT."""
    index, runtime = ("HNSW", f" EF_RUNTIME {ef}") if ef else ("FLAT", "")
    among = "*" if percent == ALL else f"(@bucket:[0 {percent - 1}])"
    query = f"{among}=>[KNN {K} @vector $query{runtime} AS distance]"
    words = ("FT.SEARCH", index, query, "NOCONTENT", "SORTBY", "distance", "LIMIT", 0, K, "DIALECT", 2)
    requests = [encode(*words, "PARAMS", 2, "query", row.tobytes()) for row in queries]
    return Case(searcher, requests, found, node.process.cpu_seconds, ef, percent)


def _faiss(vectors: Vectors, queries: Vectors) -> Case:
    faiss.omp_set_num_threads(1)
    index = faiss.IndexFlatIP(DIMENSIONS)
    index.add(vectors)
    return Case(partial(index.search, k=K), list(queries[:, None]), lambda got: got[1][0].tolist(), time.thread_time)


def _hnswlib(vectors: Vectors, queries: Vectors) -> Callable[[int], Case]:
    """Builds the graph. The result sets its ef, so only the last case is valid."""
    index, begun = hnswlib.Index("ip", DIMENSIONS), time.thread_time()
    index.init_index(len(vectors), M=M, ef_construction=EF_CONSTRUCTION)
    index.set_num_threads(1)
    index.add_items(vectors)
    say(f"  hnswlib: indexed in {time.thread_time() - begun:.0f} s of processor time")

    def case_at(ef: int) -> Case:
        index.set_ef(ef)
        answer = partial(index.knn_query, k=K)
        return Case(answer, list(queries[:, None]), lambda got: got[0][0].tolist(), time.thread_time, ef)

    return case_at


def _rows(algorithm: str, cases: dict[str, Case], truth: Truth, options: Namespace) -> list[list[str]]:
    """The first case is the library, and the second has the target."""
    measures = [TimedQueries(options.seconds, case.answer, case.queries, case.cpu_seconds) for case in cases.values()]
    runs, rows = in_turns(options.pairs, measures), []
    for nth, ((name, case), turns) in enumerate(zip(cases.items(), runs, strict=True)):
        title, recall, ratio = f"{algorithm}: {name}", truth.recall(case), Ratio(rates(turns), rates(runs[0]))
        if not case.ef:
            expect(f"the recall of {title}", recall, 1)
        if nth == 1:
            say_target(f"{title} ÷ the library", ratio.median, TARGETS[algorithm])
        compared = str(ratio) if nth > 0 and case.percent == ALL else ""
        rows.append([title, str(case.ef or ""), f"{recall:.3f}", *turn_cells(turns), compared])
    return rows


def _ping_us(stack: ExitStack, node: Node, options: Namespace) -> str:
    pings = TimedQueries(options.seconds / 4, Searcher(stack, node.port), [encode("PING")], node.process.cpu_seconds)
    return median_cell(1e6 / pings().rate for _ in range(options.pairs))
