"""Judges the cell of a finished task. The leader does that once, and stores the result.

**A cell is red if its task has failed.** While the task runs, `raftchaos.verdicts.evaluation` holds the service to the
conditions of the experiment, and the task ends with a verdict and its reasons. Judging never turns another verdict
into a failure. It says how the service has failed, and it withholds a pass or a failure that the evidence lacks:

| the task                       | the rule in `judge` | the cell's status                                            |
|--------------------------------|---------------------|--------------------------------------------------------------|
| has failed                     | `_judge_failed`     | failed (red), or accepted if its experiment's file says so   |
| has passed                     | `_judge_passed`     | passed, or inconclusive if no request or work met the fault  |
| has no verdict, or a fault of  | `_judge_undecided`  | inconclusive, or does not apply if the event cannot happen   |
| it was not reverted            |                     |                                                              |

To learn why one cell is red, take its `finding` from `raftchaos suite show NAME -o json`, and look it up in
`_judge_failed`. Its `explanation` has the conditions that the service broke. The label, such as "hung", names the
worst `Harm` among the finding and what the `service` probe saw. `raftchaos.experiments.cells` defines these codes.

- `judge` has the rules. Start reading here.
- `evidence` reads the facts for them from the task's report.
- `grounds` chooses the reasons and the cause that the cell keeps, which `raftchaos.suites.report.cell_text` words.
- `judged_cell` is the result, and its stored form.
- `history` adds the result to the earlier ones of its cell.
"""
