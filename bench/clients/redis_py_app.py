"""Writes with redis-py: `sentinel`, `cluster`, or `proxy` for plain connections to a load balancer."""

import sys
from typing import Any

from load import NODES, PASSWORD, key, repeat
from redis import Redis, Sentinel
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry


def sentinel() -> Any:
    # By default, a dead Sentinel is retried for seconds before the next is asked.
    options = {"password": PASSWORD, "socket_timeout": 1, "retry": Retry(NoBackoff(), 0)}
    return Sentinel(NODES, sentinel_kwargs=options, password=PASSWORD)


def cluster(**options: Any) -> Any:
    return RedisCluster(startup_nodes=[ClusterNode(*node) for node in NODES], password=PASSWORD, **options)


def connect(mode: str) -> list[Any]:
    if mode == "proxy":
        # One connection for each node. They don't name their library, so only the proxy can move them.
        return [Redis(*NODES[0], password=PASSWORD, driver_info=None, retry=Retry(NoBackoff(), 0)) for _ in range(3)]
    return [cluster() if mode == "cluster" else sentinel().master_for("sihai")]


if __name__ == "__main__":
    clients = connect(sys.argv[1])
    repeat(lambda number: clients[number % len(clients)].rpush(key(number), number))
