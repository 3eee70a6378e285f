"""The sentences for what the cluster stores as data. No code reads them back.

- `sentences` words each reason of a verdict, and `service_sentences` the findings of a `service` probe.
- `explanations` explains a finished task, and `event_text` words the reason in an event.
- `obstacle_text` says why a run has to wait, and `unconfirmed_text` which faults may still be active.
"""
