#!/usr/bin/env python3
"""Computes the SHA-256 of each document that `queue_documents.lua` has queued. Run any number of these.

    pip install redis
    examples/checksum_worker.py redis://127.0.0.1:6379 [seconds to wait for more work]

A worker stores a checksum and acknowledges its entry in one transaction. If it dies before that, another worker
claims the entry, so each document gets its checksum.
"""

import hashlib
import sys
import uuid
from typing import Any

import redis

STREAM, GROUP = "to-checksum", "workers"
BATCH = 100
# An entry that has been pending for this long belongs to a dead worker.
CLAIM_AFTER_MS = 30_000


def work(url: str, wait_seconds: float) -> int:
    """Returns the number of documents that this worker has done."""
    client: Any = redis.Redis.from_url(url, protocol=2, socket_timeout=wait_seconds + 30)
    name, done = str(uuid.uuid4()), 0
    try:
        client.xgroup_create(STREAM, GROUP, id="0", mkstream=True)
    except redis.ResponseError as error:
        if "BUSYGROUP" not in str(error):
            raise
    while True:
        entries = client.xautoclaim(STREAM, GROUP, name, CLAIM_AFTER_MS, count=BATCH)[1]
        if not entries:
            streams = client.xreadgroup(GROUP, name, {STREAM: ">"}, count=BATCH, block=int(wait_seconds * 1000))
            if not streams:
                return done
            entries = streams[0][1]
        keys = [fields[b"key"] for _, fields in entries]
        with client.pipeline(transaction=True) as transaction:
            for key, document in zip(keys, client.mget(keys), strict=True):
                if document is not None:
                    transaction.hset("checksums", key, hashlib.sha256(document).hexdigest())
            transaction.xack(STREAM, GROUP, *(entry_id for entry_id, _ in entries))
            transaction.execute()
        done += len(entries)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    print(work(sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 60))
