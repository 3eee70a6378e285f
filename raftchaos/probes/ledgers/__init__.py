"""Loads that keep a ledger: they write numbered records to a store, and read them after the faults."""
