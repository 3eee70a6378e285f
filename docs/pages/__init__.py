"""Generators of the documentation pages that derive from the product's tables (`make pages`)."""
