"""Runs real processes for `system-tests`, `bench`, `python/tests` and `deploy/tests`. Needs Linux and Python 3.11.

checks     failures, waiting, and the selection of a script's checks
ports      free ports on loopback
processes  child processes and temporary directories
clocks     the precise processor time of a process
cgroups    memory caps
network    hosts in network namespaces
links      delay, bandwidth and loss between those hosts
carrier    the process that carries the links' packets
relay      a TCP relay that cuts its connections
resp       the RESP client
clients    clients that go on while nodes fail
web        HTTP requests
servers    what a node and a peer have in common
nodes      Sihai nodes and clusters
peers      Redis, Valkey and etcd
writes     random runs of every write command, and the comparison of their results

Whatever takes an `ExitStack` ends with that stack. A process also ends with its script, even if that is killed.
"""
