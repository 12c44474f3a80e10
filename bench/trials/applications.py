"""The applications of bench/clients: how each is started, and what it needs of the cluster."""

import contextlib
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.nodes import Node
from harness.ports import free_port
from harness.processes import Process

from .cluster import PASSWORD, NodeWithSentinelPort
from .faults import FAULTS

PROGRAMS = Path(__file__).resolve().parents[1] / "clients"
# A writer appends number N to the list `NAME:(N mod LISTS)`, so that it needs every node within a second.
LISTS = 32


@dataclass(frozen=True)
class Application:
    name: str
    writer: list[str]
    # With a worker, the writer submits jobs.
    worker: list[str] | None = None
    # When the framework runs a job again whose delivery was cut off. None if it never does, as with BRPOP.
    redelivery_s: float | None = None
    haproxy_backend: str | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    faults: tuple[str, ...] = tuple(FAULTS)
    sentinel_ports: bool = False

    def start(self, nodes: list[Node], directory: Path, stack: contextlib.ExitStack) -> list[Process]:
        variables = environment(self.name, nodes)
        commands = {"writer": self.writer}
        if self.worker:
            commands["worker"] = self.worker
        if self.sentinel_ports:
            ports = [str(node.sentinel_port) for node in nodes if isinstance(node, NodeWithSentinelPort)]
            variables["SENTINEL_PORTS"] = ",".join(ports)
        if self.haproxy_backend:
            variables |= {"BACKEND": self.haproxy_backend, "PORTS": str(free_port())}
            for number, node in enumerate(nodes, 1):
                variables |= {f"PORT_{number}": str(node.port), f"HTTP_PORT_{number}": str(node.http_port)}
            commands["proxy"] = ["haproxy", "-db", "-f", str(PROGRAMS / "haproxy.cfg")]
        processes = []
        for role, command in commands.items():
            processes.append(Process(command, directory / f"{self.name}-{role}.log", variables))
            stack.callback(processes[-1].kill)
        return processes


def environment(name: str, nodes: list[Node]) -> dict[str, str]:
    ports = ",".join(str(node.port) for node in nodes)
    return {**os.environ, "NAME": name, "PORTS": ports, "PASSWORD": PASSWORD, "LISTS": str(LISTS)}


def program(file: str, *arguments: str) -> list[str]:
    interpreter = {".py": sys.executable, ".js": "node", ".rb": "ruby", ".php": "php"}[Path(file).suffix]
    return [interpreter, str(PROGRAMS / file), *arguments]


_DISCONNECT = {"on-no-quorum": "disconnect"}
_CELERY = [os.environ.get("CELERY_PYTHON", sys.executable), str(PROGRAMS / "celery_app.py")]
_SIDEKIQ = ["sidekiq", "--concurrency", "2", "--require", str(PROGRAMS / "sidekiq_app.rb")]

APPLICATIONS = [
    Application("redis-py-sentinel", program("redis_py_app.py", "sentinel")),
    Application("redis-py-cluster", program("redis_py_app.py", "cluster")),
    Application("ioredis-sentinel", program("ioredis_app.js", "sentinel")),
    Application("ioredis-cluster", program("ioredis_app.js", "cluster")),
    Application("node-redis-sentinel", program("node_redis_app.js", "sentinel")),
    Application("node-redis-cluster", program("node_redis_app.js", "cluster")),
    Application("glide-cluster", program("glide_app.py")),
    Application("phpredis-sentinel", program("phpredis_app.php", "sentinel"), settings=_DISCONNECT),
    Application("phpredis-cluster", program("phpredis_app.php", "cluster"), settings=_DISCONNECT),
    Application("haproxy-servez", program("redis_py_app.py", "proxy"), haproxy_backend="servez"),
    Application("haproxy-role", program("redis_py_app.py", "proxy"), haproxy_backend="role"),
    Application("bullmq", program("bullmq_app.js"), program("bullmq_app.js", "worker"), redelivery_s=90),
    Application("celery", _CELERY, [*_CELERY, "worker"], settings=_DISCONNECT),
    Application("sidekiq", program("sidekiq_app.rb"), _SIDEKIQ, settings=_DISCONNECT),
    Application("pipelines", program("pipelines_app.py"), faults=("restart", "split")),
]
