"""Drivers for tests of fault injection."""
