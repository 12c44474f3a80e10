"""Checks which node a connection has reached. Behind a tunnel, an advertised address may lead to any other."""

import json
from collections.abc import Callable
from typing import Any

import redis

# A node's name is its cluster's id in this many hex digits, and then its own id.
CLUSTER_DIGITS = 32


def name_of(cluster: str, node: int) -> str:
    """A node's name, as CLUSTER MYID returns it."""
    return f"{cluster}{node:08x}"


def ask_name(call: Callable[..., Any]) -> str | None:
    """The name of the node that answers `call`; `None` if the user may not ask."""
    try:
        return str(call("CLUSTER", "MYID").decode())
    except redis.exceptions.NoPermissionError:
        pass
    except redis.ResponseError as error:
        if "cluster support disabled" not in str(error):
            raise
    try:
        status = json.loads(call("SIHAI", "STATUS"))
    except redis.exceptions.NoPermissionError:
        return None
    return name_of(status["cluster"], status["node"])


def handshake(expected: str, is_advertised: bool, connection: Any) -> None:
    """Logs in, and fails unless the node's name begins with `expected`. redis-py calls it at every reconnect."""

    def call(*arguments: str) -> Any:
        connection.send_command(*arguments)
        return connection.read_response()

    address = f"{connection.host}:{connection.port}"
    try:
        connection.on_connect()
        name = ask_name(call)
    except (redis.ResponseError, redis.AuthenticationError) as error:
        if not is_advertised:
            raise
        # Another cluster has other users and databases. If the error is genuine, the URL's node repeats it.
        raise redis.ConnectionError(f"the server at {address} answers: {error}") from error
    if name is None or not name.startswith(expected):
        raise redis.ConnectionError(f"another node or cluster answers at {address}: {name}, and not {expected}")
