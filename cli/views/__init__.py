"""The formatting and printing of the command line's output.

Most functions in this package return *parts*. A part is a line of markup or a table. A command passes both the parts
and the underlying data to `output.show`, and `--output` selects whether the parts or the data are printed.

- `output` prints parts, JSON and YAML, escapes untrusted text, and formats times and values.
- `markup` converts style tags such as `[red]` to ANSI sequences without importing the `rich` library.
- `task`, `nodes` and `faults` describe tasks (submitted experiments), nodes and the catalog of fault types.
- `series` describes the results of `analytics` for a series.
- `ca` warns of a CA's key that a removed node may have kept.
- `dry_run` describes what an experiment would do.
- `scan` shows the progress and the report of a scan.
- `progress` shows a running task on stderr, as progress bars or as one line per change.
"""
