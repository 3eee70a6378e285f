"""Simulated services and drivers for tests of exploration."""
