"""The parts of `scan.py`: the scanned service, the measurement of one scan, and the stored figures."""
