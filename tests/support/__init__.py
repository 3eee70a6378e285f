"""Fakes, drivers and fixtures that several test modules share, one module per subject.

No module imports a test module or a `conftest.py`, so that each of those can be changed or deleted on its own.
"""
