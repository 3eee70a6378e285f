"""The parts of `large_cluster.py`."""
