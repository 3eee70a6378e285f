"""The parts of `tests/data/make.py`. Each module writes one kind of a release's data."""
