"""A program and a server for the tests of capture."""

from tests.support.processes.capture_driver import program, server

__all__ = ["program", "server"]  # fixtures
