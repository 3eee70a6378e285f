"""A kind of trial that is not built in, as an example for CONTRIBUTING.md."""
