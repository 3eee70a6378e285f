"""Generators of time series for tests of analytics."""
