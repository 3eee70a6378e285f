"""In-memory replacements for components of a peer."""
