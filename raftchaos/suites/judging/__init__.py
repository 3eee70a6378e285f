"""Judges the cell of a finished task."""
