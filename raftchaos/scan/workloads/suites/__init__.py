"""Test suites as a source of requests: each test of pytest, or any other test command as a whole."""
