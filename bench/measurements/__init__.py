"""The modules of bench/run. bench/README.md describes the method."""
