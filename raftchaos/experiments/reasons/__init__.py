"""The reasons for the verdict of a task, as data.

Each reason has a stable `code` and the facts that support it, such as `OutageTooLong(errors, duration_ms)`. The code
that evaluates an experiment returns reasons and never formats text. An *explanation* lists the reasons why a task
ended, and has a `ReasonCategory` that callers can branch on. The base class of reasons is in
`raftchaos.common.schema.reason`.

| module | content |
|---|---|
| `observations` | what was observed at one probe, proxy or load |
| `steady_state` | how the service behaved under faults and after them |
| `service` | what a `service` probe found |
| `assertions` | what was measured for an assertion |
| `execution` | how the steps were executed, and who or what ended the task |
| `redirect` | what the start and the end of a redirect did to the service |
| `explanation` | the union of all reasons, and the explanation of a task |

To add a reason, define its class, add it to the union at the end of its module, and add a `case` to
`raftchaos.verdicts.wording.sentences`. mypy reports a missing case, and `tests/unit/verdicts/wording/test_sentences.py`
a missing example.

Reasons are stored in the replicated log as tagged arrays, so the class name and the order of the fields are part
of the stored format. The names of classes and fields are also part of the API. An older release cannot decode a new
reason, so adding one after a release requires a new version of the stored format. `make pages` checks for this.
"""
