"""A peer's view of a scan: the faults and calls that it exchanges, and the numbers behind its verdict."""
