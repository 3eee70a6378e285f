"""The error that ends the counting of jobs."""

from __future__ import annotations

from raftchaos.errors import ErrorSpec, RaftchaosError
from raftchaos.model.reasons.probe_failure_text import describe_failure
from raftchaos.model.state.probe_failures import JobLedgerFailure


class JobLedgerError(RaftchaosError):
    """The producer or the source of completions does not work, so nothing can be said about the workers."""

    spec = ErrorSpec(
        "job-ledger",
        500,
        2,
        False,
        "the producer must keep running and answer each line with `ok` or `error ...`, and each job must record its ID",
    )

    def __init__(self, failure: JobLedgerFailure) -> None:
        super().__init__(describe_failure(failure))
        self.failure = failure
