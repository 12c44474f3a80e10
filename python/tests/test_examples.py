import hashlib
import os
import subprocess
import sys
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"


def test_workers_consume_what_a_job_emits(cluster):
    client = cluster.client(4)
    documents = {f"document:{number}".encode(): b"text " * number for number in range(500)}
    client.mset(documents)
    job = [os.environ["SIHAI"], "job", "run", EXAMPLES / "queue_documents.lua", "queue_documents"]
    job += ["MATCH", "document:*", "TYPE", "string", "--db=4", f"--addr={cluster.url}"]
    subprocess.run(job, check=True, timeout=120)
    assert sorted(fields[b"key"] for _, fields in client.xrange("to-checksum")) == sorted(documents)

    command = [sys.executable, EXAMPLES / "checksum_worker.py", f"{cluster.url}/4", "0.2"]
    workers = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(3)]
    try:
        assert sum(int(worker.communicate(timeout=120)[0]) for worker in workers) == len(documents)
    finally:
        for worker in workers:
            worker.kill()
    wanted = {key: hashlib.sha256(text).hexdigest().encode() for key, text in documents.items()}
    assert client.hgetall("checksums") == wanted
