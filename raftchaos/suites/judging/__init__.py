"""Judges the cell of a finished task. The leader does that once, and stores the result.

**A cell is red if its task's verdict is "failed"**, unless its experiment's file accepts that, or a fault was not
reverted. While the task runs, `raftchaos.verdicts.evaluation` holds the service to the conditions of the experiment,
and the task ends with a verdict and its reasons. Only a restart that brings back missing work makes any other cell
red (`raftchaos.suites.runs.restart_effects`). Judging never turns another verdict into a failure:

- `_judge_failed` says how a service has failed. The cell is red, or accepted.
- `_judge_passed` withholds a pass if no `service` probe shows that the fault was met. The cell is then inconclusive.
- `_judge_undecided` takes all other tasks. The cell is inconclusive, or does not apply if its event cannot happen.

To learn why one cell is red, take its `finding` from `raftchaos suite show NAME -o json`. Its `explanation` has the
conditions that the service broke. The label names the worst harm, so the first row that fits gives it:

| label            | finding           | what was seen                                                              |
|------------------|-------------------|----------------------------------------------------------------------------|
| did not recover  | `stayedBroken`    | The service was still unhealthy when the task ended.                       |
| failed audit     | `lostWrites`      | An audit has found writes that were lost, duplicated or reordered.         |
| did not recover  | `stuckUnderFault` | It stayed unhealthy in a step with `until: recovered`, until the revert.   |
| crashed          | any other         | The `service` probe saw a process exit.                                    |
| slow recovery    | `recoveredLate`   | It was healthy again, but only after the time limit.                       |
| hit other routes | `requestsFailed`  | The `service` probe saw harm to requests that do not need the dependency.  |
| hung             | `requestsFailed`  | The `service` probe saw requests hang.                                     |
| leaked           | `requestsFailed`  | It held more connections, threads or descriptors after each outage.        |
| failed           | `requestsFailed`  | It broke any other condition, or the failed task could not be judged.      |

`MatrixCell.status` and `MatrixCell.harm` in `raftchaos.experiments.cells` derive the color and the label's harm.

- `judge` has the rules. Start reading here.
- `user_harm` chooses the watcher whose requests a cell counts, and `aftermath` counts the harm that has lasted.
- `evidence` reads the facts for them from the task's report.
- `blame` names the caller or the dependency that is broken, if the tested service is not.
- `grounds` chooses the reasons and the cause that the cell keeps, which `raftchaos.suites.report.cell_text` words.
- `judged_cell` is the result, and its stored form. `compact` is the form in which it is kept for good.
- `history` adds the result to the earlier ones of its cell, and `weakening` compares its figures with theirs.
- `standing` gives the result that a cell shows between runs.
"""
