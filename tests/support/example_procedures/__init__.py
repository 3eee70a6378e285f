"""A kind of trial that is not built in, as an example for docs/development/scan.md."""
