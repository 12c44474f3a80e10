"""`replicas KEYS` or `sums KEYS`: prints, as JSON, how many of the keys `key:N` each Python client sees."""

import json
import sys
import uuid
from typing import Any

import glide_app
import redis_py_app
from glide_sync import ReadFrom
from redis.cluster import LoadBalancingStrategy


def fresh_reads(writer: Any, reader: Any) -> int:
    value, fresh = uuid.uuid4().hex.encode(), 0
    for number in range(int(sys.argv[2])):
        writer.set(f"key:{number}", value)
        fresh += reader.get(f"key:{number}") == value
    return fresh


def replicas() -> dict[str, int]:
    sentinel = redis_py_app.sentinel()
    readers = {
        "redis-py Sentinel": sentinel.slave_for("sihai"),
        "redis-py cluster": redis_py_app.cluster(load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN_REPLICAS),
        "glide": glide_app.cluster(read_from=ReadFrom.PREFER_REPLICA),
    }
    return {name: fresh_reads(sentinel.master_for("sihai"), reader) for name, reader in readers.items()}


def sums() -> dict[str, int]:
    client = redis_py_app.cluster()
    return {
        "redis-py dbsize": client.dbsize(target_nodes=client.PRIMARIES),
        "redis-py keys": len(client.keys(target_nodes=client.PRIMARIES)),
        "redis-py scan_iter": len(list(client.scan_iter())),
        "glide dbsize": glide_app.cluster().dbsize(),
    }


print(json.dumps(replicas() if sys.argv[1] == "replicas" else sums()))
