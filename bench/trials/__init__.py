"""The modules of bench/failover."""
