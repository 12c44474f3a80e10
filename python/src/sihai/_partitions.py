"""Divides a database into ranges of hash slots."""

import json
import logging
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

import redis
from redis.backoff import NoBackoff
from redis.connection import parse_url
from redis.retry import Retry

from ._identity import CLUSTER_DIGITS, ask_name, handshake, name_of

SLOTS = 16384
CONNECT_SECONDS = 2
# Longer than a node's request-timeout, so that its own error arrives first.
REPLY_SECONDS = 15


class Address(NamedTuple):
    """Where a node serves clients."""

    host: str
    port: int


@dataclass(frozen=True)
class Partition:
    """A range of slots within one shard. It can be pickled."""

    first_slot: int
    last_slot: int
    leader: Address
    """The node that had the data when the partitions were listed, or else the URL's."""
    others: tuple[Address, ...]
    """The nodes to ask if the leader fails. Any node serves any slot."""
    url: str = field(repr=False)
    names: tuple[tuple[Address, str], ...] = field(default=(), repr=False)
    """For each address, how the name of the node that answers there must begin."""


def connect(url: str, address: Address | None = None, expected_name: str | None = None) -> Any:
    """A client with the URL's credentials and database. It doesn't retry by itself."""
    options: dict[str, Any] = {"socket_connect_timeout": CONNECT_SECONDS, "socket_timeout": REPLY_SECONDS}
    options |= parse_url(url)  # type: ignore[no-untyped-call, unused-ignore]
    # redis-py drops a path that is no number. It sends `db` with SELECT, which takes a name too.
    parts = urlsplit(url)
    if parts.scheme != "unix" and (database := unquote(parts.path).strip("/")):
        options.setdefault("db", database)
    options |= {"protocol": 2, "decode_responses": False, "retry": Retry(NoBackoff(), 0)}
    if expected_name:
        options["redis_connect_func"] = partial(handshake, expected_name, address != _address_in(options))
    if address:
        options |= address._asdict()
    return redis.Redis.from_pool(redis.ConnectionPool(**options))


def partitions(url: str, splits: int = 1) -> list[Partition]:
    """The partitions of the database at `redis://[user:password@]host:port/database`: `splits` for each shard."""
    if splits < 1:
        raise ValueError(f"splits must be at least 1, not {splits}")
    with connect(url) as client:
        options = client.connection_pool.connection_kwargs
        entry, name = _address_in(options), ask_name(client.execute_command)
        mode = _mode(client, options.get("db", 0))
        names = {entry: name} if name else {}
        if mode not in (b"consistent", None):
            return [Partition(0, SLOTS - 1, entry, (), url, tuple(names.items()))]
        ranges = sorted(_slot_ranges(client), key=lambda slots: slots[0])
    if name and mode:
        # The URL may be a load balancer's, and any node of the cluster has the same keys.
        names[entry] = name[:CLUSTER_DIGITS]
    else:
        # Only the URL's node is sure to have the right keys, in every mode.
        ranges = [slots[:2] for slots in ranges]
        right = "CLUSTER MYID or SIHAI STATUS" if mode else "DATABASE INFO"
        logging.getLogger("sihai").warning("all is read through %s:%d, since the user may not call %s", *entry, right)
    found = []
    for first, last, *nodes in ranges:
        # The first node is the client's master. It leads the shard unless the metadata of another says so.
        nodes.sort(key=lambda node: not any(b"leader" in metadata for metadata in node[3:]))
        advertised = {Address(node[0].decode(), node[1]): node[2].decode() for node in nodes}
        # The URL's node comes last: it is reachable even where the advertised addresses aren't.
        leader, *others = dict.fromkeys([*advertised, entry])
        expected = tuple((advertised | names).items())
        bounds = sorted({first + (last + 1 - first) * part // splits for part in range(splits + 1)})
        found += [Partition(start, end - 1, leader, tuple(others), url, expected) for start, end in pairwise(bounds)]
    if sum(partition.last_slot + 1 - partition.first_slot for partition in found) != SLOTS:
        raise redis.ConnectionError(f"the node at {entry.host}:{entry.port} knows no leader for some slots; retry")
    return found


def _address_in(options: dict[str, Any]) -> Address:
    return Address(options.get("host", "localhost"), options.get("port", 6379))


def _slot_ranges(client: Any) -> Any:
    """The reply of CLUSTER SLOTS. Under `cluster-emulation no`, it is made from the node's status."""
    try:
        return client.execute_command("CLUSTER", "SLOTS")
    except redis.ResponseError as error:
        if "cluster support disabled" not in str(error):
            raise
    status = json.loads(client.execute_command("SIHAI", "STATUS"))
    nodes = {}
    for node in status["nodes"]:
        host, _, port = node["client"].rpartition(":")
        nodes[node["id"]] = (host.strip("[]").encode(), int(port), name_of(status["cluster"], node["id"]).encode())
    ranges = []
    for group in status["groups"]:
        holders = [group["leader"], *(replica["node"] for replica in group["copies"])]
        ranges += [[*slots, *(nodes[node] for node in holders if node in nodes)] for slots in group["slots"]]
    return ranges


def _mode(client: Any, database: int | str) -> bytes | None:
    """`None` if the user may not ask."""
    try:
        info = client.execute_command("DATABASE", "INFO", database)
    except redis.exceptions.NoPermissionError:
        return None
    return bytes(dict(zip(info[::2], info[1::2]))[b"mode"])
