"""The identifier and the status of a run, which is one step of a task on one node."""

from enum import StrEnum
from typing import Final, NamedTuple

from raftchaos.common.errors import UsageError
from raftchaos.common.records.record import Count

REDIRECT_ITERATION: Final = 0
"""The iteration in the ID of a redirect's run, which lasts through all iterations of its task."""


class RunId(NamedTuple):
    """The permanent identifier of a run. `iteration` and `attempt` start at 1, and `step` is a list index."""

    task: str
    iteration: Count
    step: Count
    node: str
    attempt: Count

    def __str__(self) -> str:
        return f"{self.task}/{self.iteration}/{self.step}/{self.node}/{self.attempt}"

    @property
    def is_redirect(self) -> bool:
        """Whether the run holds a redirect. `step` is then an index into the task's redirects."""
        return self.iteration == REDIRECT_ITERATION

    @classmethod
    def parse(cls, text: str) -> RunId:
        """Parse the result of `str(run_id)`, and raise `UsageError` for any other text."""
        parts = text.split("/")
        try:
            task, iteration, step, node, attempt = parts
            return cls(task, int(iteration), int(step), node, int(attempt))
        except ValueError:
            raise UsageError(f"found the run id {text!r}, expected task/iteration/step/node/attempt") from None


class RunStatus(StrEnum):
    """The status of a run. The values appear in the API and in metrics."""

    PLANNED = "planned"
    GRANTED = "granted"
    ACTIVE = "active"
    REVERTING = "reverting"
    SUCCEEDED = "succeeded"
    DONE = "done"  # The equivalent of SUCCEEDED for a step with only one-shot faults.
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    REVERT_FAILED = "revertFailed"
    SKIPPED = "skipped"
