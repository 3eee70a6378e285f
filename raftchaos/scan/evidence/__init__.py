"""The evidence that a report shows with a finding. Nothing here performs I/O, or affects a verdict.

- `stacks` finds the line that has made a call, and `logs` the output that only a trial has caused.
- `timeline` lists the calls of a trial, and `redaction` removes secrets from the service's text.
- `escapes` finds a secret that is quoted, escaped or encoded.
"""
