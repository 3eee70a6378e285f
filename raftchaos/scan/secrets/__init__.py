"""Keeps the user's credentials out of everything that a scan reports.

- `known_secrets` collects them from the inputs, the environment and the `env_files`, and masks them in calls.
- `redaction` removes them, and whatever else looks like one, from the service's text.
- `escapes` finds a secret that is quoted, escaped or encoded.
"""
