"""The search for weak spots."""
