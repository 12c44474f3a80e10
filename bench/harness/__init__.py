"""Modules of the scripts that test real processes: bench/failover and .ci/long.d/deploy."""
