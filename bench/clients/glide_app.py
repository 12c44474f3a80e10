"""Writes with valkey-glide's cluster client."""

from typing import Any

from glide_sync import (
    GlideClusterClient,
    GlideClusterClientConfiguration,
    NodeAddress,
    ServerCredentials,
)
from load import NODES, PASSWORD, key, repeat


def cluster(**options: Any) -> Any:
    configuration = GlideClusterClientConfiguration(
        [NodeAddress(*node) for node in NODES], credentials=ServerCredentials(PASSWORD), request_timeout=5000, **options
    )
    return GlideClusterClient.create(configuration)


if __name__ == "__main__":
    client = cluster()
    repeat(lambda number: client.rpush(key(number), [str(number)]))
