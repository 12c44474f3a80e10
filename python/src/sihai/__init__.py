"""Reads a Sihai database in parallel, as Arrow batches. `sihai.dask` and `sihai.spark` build on this."""

from ._partitions import Address, Partition, partitions
from ._query import Query
from ._reader import read

__all__ = ["Address", "Partition", "Query", "partitions", "read"]
