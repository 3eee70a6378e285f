"""Drivers for tests of the agent."""
