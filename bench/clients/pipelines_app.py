"""The load of a rolling restart: keeps cross-shard pipelines in flight on every node, and reports every reply."""

import threading
import time
from typing import Any

import redis
from load import NODES, PASSWORD, ROUNDS, key, report

DEPTH = 10


def write_to(index: int) -> None:
    host, port = NODES[index]
    # A bare connection retries nothing, so it hides no UNKNOWN.
    connection: Any = redis.Connection(host=host, port=port, password=PASSWORD, socket_timeout=10)
    for batch in range(index * ROUNDS, (index + 1) * ROUNDS):
        unanswered = list(range(batch * DEPTH, (batch + 1) * DEPTH))
        try:
            connection.send_packed_command(connection.pack_commands(("RPUSH", key(n), n) for n in unanswered))
            while unanswered:
                try:
                    connection.read_response()
                    report("ok", unanswered.pop(0))
                except redis.ResponseError as error:
                    report("error", unanswered.pop(0), error)
        except redis.RedisError as error:
            connection.disconnect()
            for number in unanswered:
                report("error", number, error)
        time.sleep(0.015)


for node in range(len(NODES)):
    threading.Thread(target=write_to, args=(node,)).start()
