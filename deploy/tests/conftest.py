"""The network and the engine of the tests. `.ci/long deploy` runs them in network and mount namespaces of their own."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from containers import BRIDGE, SUBNET, Engine

from harness.processes import run


@pytest.fixture(scope="session")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Sets up the bridge, and returns the file that stands in for DNS."""
    # Only in a new namespace is every interface down.
    if run("ip", "link", "show", "up"):
        pytest.exit("These tests change the network and the mounts: run `.ci/long deploy`.", 2)
    file = tmp_path_factory.mktemp("network") / "hosts"
    file.touch()
    file.chmod(0o644)
    run("mount", "--bind", file, "/etc/hosts")
    run("mount", "--mkdir", "--types", "tmpfs", "tmpfs", "/run/netns")
    setup = f"link set lo up\nlink add {BRIDGE} address 02:00:00:00:00:01 up type bridge\n"
    run("ip", "-batch", "-", stdin=f"{setup}address add {SUBNET}.1/24 dev {BRIDGE}\n")
    return file


@pytest.fixture
def engine(tmp_path: Path, hosts: Path) -> Iterator[Engine]:
    engine = Engine(tmp_path, hosts)
    yield engine
    for container in engine.containers:
        container.kill()
    # pytest shows this if the test has failed.
    for log in sorted(tmp_path.glob("*.log")):
        print(f"--- {log}", *log.read_text().splitlines()[-15:], sep="\n")
