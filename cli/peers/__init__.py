"""Calls the peer that `--peer` selects, and prints the notes about that choice."""
