from conftest import COUNTRIES, USERS
from distributed import Client, LocalCluster

import sihai
import sihai.dask


def test_worker_processes_group_all_users(cluster, users):
    query = sihai.Query(type="hash", match="user:*", fields=["country", "age"])
    options = {"n_workers": 2, "threads_per_worker": 1, "host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
    with LocalCluster(**options) as workers, Client(workers):
        frame = sihai.dask.read(users, query, splits=2)
        assert frame.npartitions == 8
        assert frame.groupby("country").size().compute().to_dict() == dict.fromkeys(COUNTRIES, USERS // 3)
        assert frame["age"].astype(int).sum().compute() == sum(number % 90 for number in range(USERS))

        # A result that the workers still hold doesn't answer a later read.
        url, binary = f"{cluster.url}/3", sihai.Query(decode=False)
        held = sihai.dask.read(url, binary).persist()
        assert len(held.compute()) == 0
        cluster.client(3).set("new", b"\xff")
        assert sihai.dask.read(url, binary)["value"].compute().tolist() == [b"\xff"]
