"""Redis, Valkey and etcd on loopback. The first two also run on the hosts of `network`."""

from contextlib import ExitStack
from functools import partial
from pathlib import Path

from . import web
from .checks import DEADLINE_S, wait_until
from .network import Host
from .ports import HOST, free_port
from .processes import Process, variable
from .servers import Server


def program(directory_variable: str, name: str = "server") -> Path:
    """The server or the `cli` in the directory that a variable such as REDIS8_BIN names."""
    product = "valkey" if directory_variable.startswith("VALKEY") else "redis"
    return Path(variable(directory_variable)) / f"{product}-{name}"


def module_flags() -> list[str]:
    """The flags that make Redis 8 load RedisJSON and RedisBloom."""
    return [word for path in variable("REDIS8_MODULES").split() for word in ("--loadmodule", path)]


def start_peer(stack: ExitStack, directory: Path, server: str | Path, *flags: str, host: Host | None = None) -> Server:
    """A Redis or Valkey that has loaded its data, and saves no snapshots by itself."""
    port = free_port()
    bind = ["--bind", host.address, "--protected-mode", "no"] if host else ["--bind", HOST]
    command = [server, *bind, "--port", str(port), "--dir", directory, "--save", "", *flags]
    return Server(stack, directory, port, command, host).ready()


def replicate(replica: Server, primary: Server) -> None:
    replica.call("REPLICAOF", primary.address, primary.port)
    wait_until(f"the link of {replica.directory.name} is up", lambda: is_link_up(replica), DEADLINE_S)


def is_link_up(replica: Server) -> bool:
    return replica.call.info("replication")["master_link_status"] == "up"


def wait_until_caught_up(primary: Server, replica: Server) -> None:
    def has_same_offset() -> bool:
        offset = replica.call.info("replication")["slave_repl_offset"]
        return is_link_up(replica) and offset == primary.call.info("replication")["master_repl_offset"]

    wait_until("the replica has the primary's offset", has_same_offset, DEADLINE_S)


class Etcd:
    """Three healthy members with the default settings. `etcd` is taken from PATH."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.ports = [free_port() for _ in range(3)]
        self.endpoints = [f"{HOST}:{port}" for port in self.ports]
        peers = {f"etcd-{number}": f"http://{HOST}:{free_port()}" for number in (1, 2, 3)}
        self.processes: list[Process] = []
        for (name, peer), endpoint in zip(peers.items(), self.endpoints, strict=True):
            command = [
                "etcd",
                f"--name={name}",
                f"--data-dir={directory / name}",
                f"--listen-client-urls=http://{endpoint}",
                f"--advertise-client-urls=http://{endpoint}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster={','.join(map('='.join, peers.items()))}",
                "--log-level=error",
            ]
            self.processes.append(stack.enter_context(Process(command, directory / f"{name}.log")))
        for process, port in zip(self.processes, self.ports, strict=True):
            process.wait_until("etcd is healthy", partial(web.is_ok, port, "/health"))
