"""Drivers for tests of the replicated state machine."""
