"""Rows come only from the cluster, and for a local database the node, that the URL names."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from conftest import FLAGS, Cluster
from harness.nodes import Node, wait_until_ready

import sihai


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def values(url: str) -> list[str]:
    batches = [batch for partition in sihai.partitions(url) for batch in sihai.read(partition)]
    return [value for batch in batches for value in batch["value"].to_pylist()]


@pytest.mark.parametrize("emulation", ["auto", "no"])
def test_an_address_of_another_cluster_is_passed_over(stack: ExitStack, tmp_path: Path, emulation: str) -> None:
    foreign = Node(stack, tmp_path / "foreign", FLAGS)
    own = Node(stack, tmp_path / "own", [*FLAGS, f"--advertise=127.0.0.1:{foreign.port}"])
    wait_until_ready([foreign, own])
    for node, value in [(foreign, "foreign"), (own, "own")]:
        node.ask("SET", "key", value)
        node.ask("ACL", "SETUSER", "plain", "on", ">secret", "~*", "+@read", "+cluster|slots", "+database|info")
    assert values(f"redis://plain:secret@127.0.0.1:{own.port}") == ["own"]
    own.ask("CONFIG", "SET", "cluster-emulation", emulation)
    own.ask("ACL", "SETUSER", "only-here", "on", ">secret", "~*", "+@all")
    for login in ["", "only-here:secret@"]:
        assert values(f"redis://{login}127.0.0.1:{own.port}") == ["own"]


def test_a_reconnect_is_checked(stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = Node(stack, tmp_path / "own", FLAGS)
    wait_until_ready([own])
    own.ask("EVAL", "for key = 1, 400 do redis.call('SET', key, 1) end", "0")
    batches = sihai.read(sihai.partitions(f"redis://127.0.0.1:{own.port}")[0], sihai.Query(batch_keys=5))
    next(batches)
    own.kill()
    wait_until_ready([Node(stack, tmp_path / "foreign", FLAGS, ports=own.ports)])
    monkeypatch.setattr("sihai._reader.OUTAGE_SECONDS_MAX", 1)
    with pytest.raises(redis.ConnectionError, match="another node or cluster"):
        list(batches)


def test_the_mode_is_not_guessed(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.ask("ACL", "SETUSER", "plain", "on", ">secret", "~*", "+@read", "+select", "+cluster")
        node.ask("DATABASE", "CREATE", "pages", "MODE", "local", "INDEX", "30")
        redis.Redis("127.0.0.1", node.port, db=30, protocol=2).mset(dict.fromkeys("abcd", node.port))
    for port in cluster.ports:
        assert values(f"redis://plain:secret@127.0.0.1:{port}/pages") == [str(port)] * 4
