"""A cluster of three nodes on loopback. SIHAI names the binary."""

import contextlib
import os
import random
import socket
import subprocess
import time
import urllib.request

import pytest
import redis

USERS = 3000
COUNTRIES = ["中国", "Österreich", "Peru"]


def free_ports(count):
    ports = []
    for port in random.sample(range(20000, 30000), 1000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            return ports
    raise RuntimeError("no free ports")


class Cluster:
    def __init__(self, directory):
        self.directory, ports = directory, free_ports(9)
        self.ports, self.peers, self.https = ports[0::3], ports[1::3], ports[2::3]
        self.processes = {}
        self.url = f"redis://127.0.0.1:{self.ports[0]}"

    def start(self, node):
        args = [os.environ["SIHAI"], "serve", f"--dir={self.directory}/{node}", f"--port={self.ports[node]}"]
        args += [f"--peer-port={self.peers[node]}", f"--http-port={self.https[node]}", "--shards=4"]
        args += ["--election-timeout=1s", "--request-timeout=60s", "--clock-skew-max=60s"]
        args += [f"--join=127.0.0.1:{self.peers[0]}"] if node else []
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SIHAI")}
        with open(self.directory / f"{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(args, stdout=log, stderr=log, env=environment)
        for running in self.processes:
            self.wait_ready(running)

    def wait_ready(self, node):
        opener, deadline = urllib.request.build_opener(urllib.request.ProxyHandler({})), time.monotonic() + 120
        while time.monotonic() < deadline and self.processes[node].poll() is None:
            with contextlib.suppress(OSError):
                return opener.open(f"http://127.0.0.1:{self.https[node]}/readyz", timeout=5).close()
            time.sleep(0.05)
        pytest.fail((self.directory / f"{node}.log").read_text())

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def client(self, database):
        return redis.Redis.from_url(f"{self.url}/{database}", protocol=2, socket_timeout=120)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        for node in range(3):
            cluster.start(node)
        yield cluster
    finally:
        for node in list(cluster.processes):
            cluster.kill(node)


@pytest.fixture(scope="session")
def users(cluster):
    """The URL of a database with hashes `user:N`, and other keys."""
    with cluster.client(0).pipeline(transaction=True) as transaction:
        for number in range(USERS):
            transaction.hset(f"user:{number}", mapping={"age": number % 90, "country": COUNTRIES[number % 3]})
        transaction.set("user:count", USERS).hset("settings", "country", "none").execute()
    return f"{cluster.url}/0"
