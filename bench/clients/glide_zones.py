"""Reads with valkey-glide's zone affinity. The arguments are a node's address and port, a zone, and a count."""

import sys

from glide_sync import GlideClusterClient, GlideClusterClientConfiguration, NodeAddress, ReadFrom

if __name__ == "__main__":
    address, port, zone, count = sys.argv[1:]
    configuration = GlideClusterClientConfiguration(
        [NodeAddress(address, int(port))],
        read_from=ReadFrom.AZ_AFFINITY_REPLICAS_AND_PRIMARY,
        client_az=zone,
        request_timeout=5000,
    )
    client = GlideClusterClient.create(configuration)
    for number in range(int(count)):
        client.set(f"key:{number}", zone)
        if (found := client.get(f"key:{number}")) != zone.encode():
            sys.exit(f"key:{number} is {found!r}")
