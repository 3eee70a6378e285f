"""The formatting and printing of the command line's output.

Most views return *parts*: lines of markup, and tables. A command passes them to `output.show` together with the data
that they describe, and `--output` selects which of the two is printed.

- `output` prints parts, JSON and YAML, escapes untrusted text, and formats times and values.
- `markup` converts style tags such as `[red]` to ANSI sequences without importing rich.
- `task`, `nodes` and `faults` describe tasks, nodes and the catalog of fault types.
- `dry_run` describes what an experiment would do, and observes the traffic to preview a search for weak spots.
- `progress` shows a running task on stderr, as progress bars or as one line per change.
"""
