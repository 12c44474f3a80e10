"""HTTP requests, past any proxy that the environment names."""

import contextlib
import http.client

from .checks import DEADLINE_S, Failure
from .ports import HOST


def fetch(port: int, path: str, post: str | None = None, timeout_s: float = DEADLINE_S, host: str = HOST) -> bytes:
    """The body of a response that must have the status 200."""
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=timeout_s)) as connection:
        connection.request("GET" if post is None else "POST", path, post)
        response = connection.getresponse()
        body = response.read()
    if response.status != 200:
        raise Failure(f"{path} has the status {response.status}: {body[:300]!r}")
    return body


def is_ok(port: int, path: str, host: str = HOST) -> bool:
    try:
        fetch(port, path, timeout_s=5, host=host)
    except (Failure, OSError, http.client.HTTPException):
        return False
    return True
