"""The reasons for the verdict of a task, as data.

A *reason* is an immutable record with a stable `code` and the facts that support it, such as
`OutageTooLong(errors, duration_ms)`. The code that evaluates an experiment returns reasons and never formats text. An
*explanation* is the list of reasons with which a task ended, under a `ReasonCategory` on which callers can branch.

| module | content |
|---|---|
| `base` | the base class, and the fallback for a reason that is too large to store |
| `observations` | what one probe, proxy or load showed |
| `steady_state` | how the service behaved under faults and after them |
| `assertions` | what was measured for an assertion |
| `execution` | how the steps went, and who ended the task |
| `search` | the result of a search for weak spots |
| `explanation` | the union of all reasons, and the explanation of a task |
| `sentences` | the only place where reasons become English |
| `probe_failure_text` | the sentences for the probe failures that reasons contain |

To add a reason, define its class, add it to the union at the end of its module, and add a `case` to `sentences`. mypy
reports a missing case, and `tests/unit/model/test_reason_sentences.py` a missing example.

Reasons are stored in the replicated log as arrays. The name of a class and the order of its fields are therefore part
of the stored format. The names of classes and fields are also part of the API. An older release cannot decode a new
reason, so adding one after a release requires a new format version (`make pages` checks this).
"""
