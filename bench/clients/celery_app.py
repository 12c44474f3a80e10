"""Submits Celery tasks through Sentinel, or runs them with the argument `worker`."""

import sys

from celery import Celery
from load import NODES, PASSWORD, repeat, report
from redis.backoff import NoBackoff
from redis.retry import Retry

app = Celery(broker=";".join(f"sentinel://:{PASSWORD}@{host}:{port}" for host, port in NODES))
app.conf.broker_transport_options = {
    "master_name": "sihai",
    "sentinel_kwargs": {"password": PASSWORD, "socket_timeout": 1, "retry": Retry(NoBackoff(), 0)},
}


def work(number: int) -> None:
    report("done", number)


task = app.task(work, name="work")

if sys.argv[1:] == ["worker"]:
    # Mingling waits a second for other workers after every reconnect.
    app.worker_main(["worker", "--concurrency=2", "--without-mingle"])
else:
    # A worker makes several writes in a row for each task, and must keep up on a busy machine.
    repeat(task.delay, pause_s=0.1)
