"""Stands in for a container engine.

A container is process 1 of its namespaces, as the image's user, with a read-only root that has the machine's /usr.
It gets a new IP address at every start, and its name resolves only while it runs.
"""

import itertools
import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any

import redis
from manifests import Spec, instruction
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.checks import Failure, wait_until
from harness.processes import Process, run

PASSWORD = "password-of-a-test"
SUBNET = "192.0.2"
BRIDGE = "containers"
USER, GROUP = map(int, instruction("USER").split(":"))

_numbers = itertools.count(2)


class Engine:
    def __init__(self, directory: Path, hosts: Path) -> None:
        self.directory, self.hosts = directory, hosts
        self.containers: list[Container] = []
        for name, text in {"password": PASSWORD, "cluster-secret": os.urandom(32).hex()}.items():
            (directory / name).write_text(f"{text}\n")
            (directory / name).chmod(0o444)

    def create(self, specs: list[Spec]) -> list["Container"]:
        created = [Container(self, spec) for spec in specs]
        self.containers += created
        return created

    def publish_names(self) -> None:
        lines = [f"{SUBNET}.{each.number} {each.spec.host}\n" for each in self.containers if each.number]
        # Overwritten at a fixed size, so that no lookup sees an empty file.
        with self.hosts.open("r+") as hosts:
            hosts.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(1024, "\n"))


class Container:
    def __init__(self, engine: Engine, spec: Spec) -> None:
        self.engine, self.spec = engine, spec
        self.volume = engine.directory / spec.volume
        # The last byte of its address, while it has one.
        self.number: int | None = None
        self.wipe()

    def wipe(self) -> None:
        shutil.rmtree(self.volume, ignore_errors=True)
        (self.volume / "lost+found").mkdir(mode=0o700, parents=True)
        os.chown(self.volume, USER, GROUP)

    def connect(self) -> None:
        self.number = next(_numbers)
        run("ip", "netns", "add", self._name)
        run(
            "ip", "link", "add", self._name, "up", "master", BRIDGE, "type", "veth", "peer", "eth0", "netns", self._name
        )
        setup = f"address add {SUBNET}.{self.number}/24 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run("ip", "-netns", self._name, "-batch", "-", stdin=setup)
        self.engine.publish_names()

    def launch(self) -> None:
        self.process = Process(self._inside(self.spec.command), self.engine.directory / f"{self.spec.host}.log")

    def stop(self) -> None:
        """SIGTERM, which must end it with status 0 within the grace period."""
        # bwrap passes on its child's exit status, but no signals.
        os.kill(int(run("pgrep", "--parent", str(self.process.child.pid))), signal.SIGTERM)
        assert self.process.child.wait(self.spec.grace_s) == 0
        self.kill()

    def kill(self) -> None:
        if self.number:
            self.process.kill()
            run("ip", "link", "delete", self._name)
            run("ip", "netns", "delete", self._name)
            self.number = None
            self.engine.publish_names()

    def set_partitioned(self, partitioned: bool) -> None:
        """Drops its packets silently."""
        run("ip", "link", "set", self._name, *(["nomaster"] if partitioned else ["master", BRIDGE]))

    def execute(self, *command: str) -> str:
        return run(*self._inside(list(command)))

    def passes(self, probe: str) -> bool:
        try:
            run(*self._inside(self.spec.probes[probe]))
        except Failure:
            return False
        return True

    def is_healthy(self) -> bool:
        assert self.process.is_running(), f"{self.spec.host} has exited"
        return all(self.passes(probe) for probe in self.spec.probes)

    def client(self) -> Any:
        return redis.Redis(self.spec.host, password=PASSWORD, decode_responses=True, retry=Retry(NoBackoff(), 0))

    def status(self) -> Any:
        return json.loads(self.client().execute_command("SIHAI", "STATUS"))

    @property
    def _name(self) -> str:
        return f"container{self.number}"

    def _inside(self, command: list[str]) -> list[str]:
        binary = Path(instruction("COPY").split()[-1])
        words = ["ip", "netns", "exec", self._name, "bwrap", "--unshare-pid", "--as-pid-1", "--clearenv"]
        for path in ("/usr", "/lib", "/lib64"):
            words += ["--ro-bind-try", path, path]
        words += ["--proc", "/proc", "--dev", "/dev", "--tmpfs", str(binary.parent)]
        files = {str(binary): Path(os.environ["SIHAI"]), "/etc/hosts": self.engine.hosts}
        files |= {path: self.engine.directory / name for path, name in self.spec.secrets.items()}
        for path, source in files.items():
            words += ["--dir", os.path.dirname(path), "--ro-bind", str(source), path]
        for path in self.spec.scratch:
            words += ["--perms", "1777", "--tmpfs", path]
        words += ["--bind", str(self.volume), self.spec.volume_path, "--remount-ro", "/", "--chdir", "/"]
        for name, value in {"PATH": "/usr/local/bin:/usr/bin", **self.spec.environment}.items():
            words += ["--setenv", name, value]
        return [*words, "setpriv", f"--reuid={USER}", f"--regid={GROUP}", "--clear-groups", "--inh-caps=-all", *command]


def start(containers: list[Container]) -> None:
    """Starts them within milliseconds of each other."""
    for container in containers:
        container.connect()
    for container in containers:
        container.launch()


def wait_until_healthy(containers: list[Container]) -> None:
    wait_until("all probes pass", lambda: all(container.is_healthy() for container in containers))
