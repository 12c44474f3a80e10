"""A Sihai database as a Dask DataFrame."""

import uuid

import dask.dataframe as dd
import pandas as pd
import pyarrow as pa

from . import _reader
from ._partitions import Partition, partitions
from ._query import Query

__all__ = ["read"]


def read(url: str, query: Query | None = None, splits: int = 1) -> dd.DataFrame:
    """A lazy DataFrame with `splits` partitions for each shard. The workers read them when it is computed."""
    query = query or Query()
    empty = _frame(query.schema.empty_table())
    # Dask names a task by its arguments, and would answer a later read with the results of an earlier one.
    return dd.from_map(_read_partition, partitions(url, splits), args=[query, uuid.uuid4().hex], meta=empty)


def _read_partition(partition: Partition, query: Query, _read_id: str) -> pd.DataFrame:
    return _frame(pa.Table.from_batches(_reader.read(partition, query), query.schema))


def _frame(table: pa.Table) -> pd.DataFrame:
    # Dask would convert columns of Python objects, such as bytes and lists, to text.
    return table.to_pandas(types_mapper=pd.ArrowDtype)
