"""Targets and measurements for faults that are injected into the real host: networks, disks and processes."""
