"""A cluster of three nodes on loopback. SIHAI names the binary."""

import contextlib

import pytest
import redis
from harness.nodes import start_cluster, wait_until_ready

USERS = 3000
COUNTRIES = ["中国", "Österreich", "Peru"]
FLAGS = ["--shards=4", "--election-timeout=1s", "--request-timeout=60s", "--clock-skew-max=60s"]


class Cluster:
    def __init__(self, nodes):
        self.nodes, self.ports = nodes, [node.port for node in nodes]
        self.url = f"redis://127.0.0.1:{self.ports[0]}"

    def start(self, node):
        self.nodes[node].start()
        wait_until_ready(self.nodes)

    def kill(self, node):
        self.nodes[node].kill()

    def client(self, database):
        return redis.Redis.from_url(f"{self.url}/{database}", protocol=2, socket_timeout=120)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield Cluster(start_cluster(stack, tmp_path_factory.mktemp("cluster"), 3, FLAGS))


@pytest.fixture(scope="session")
def users(cluster):
    """The URL of a database with hashes `user:N`, and other keys."""
    with cluster.client(0).pipeline(transaction=True) as transaction:
        for number in range(USERS):
            transaction.hset(f"user:{number}", mapping={"age": number % 90, "country": COUNTRIES[number % 3]})
        transaction.set("user:count", USERS).hset("settings", "country", "none").execute()
    return f"{cluster.url}/0"
