"""Sentences for what `core.judging` has found. Nothing here decides a verdict."""
