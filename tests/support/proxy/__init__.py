"""Drivers for tests of the data plane."""
