"""Sends notifications about important events to webhooks and Slack.

The replicated state keeps each notice until all receivers have it, so delivery is at least once and survives a change
of leader. Receivers can recognize a repeated notice by its ID.

- `dispatcher` runs on the leader. It delivers the pending notices to one receiver, and records the deliveries.
- `retries` decides when a notice that has failed is sent again, and when it is abandoned.
- `notifier` makes a single delivery attempt. The HTTP request runs in the sandboxed process that also runs probes.
- `payloads` builds the request bodies and the signature of a webhook request.
- `suite_payloads` and `warning_payloads` say what those bodies have of a suite run and of a warning.
- `config` declares the receivers in a peer's configuration file.
"""
