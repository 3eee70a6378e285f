"""The errors that end the counting of jobs."""

from raftchaos.common.errors import ErrorSpec, RaftchaosError
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import JobLedgerFailure


class JobsNotCounted(RaftchaosError):
    """Jobs cannot be counted, so nothing can be said about the workers.

    This class owns the error code, because an error that is rebuilt from its code has only a message.
    """

    spec = ErrorSpec(
        "job-ledger",
        500,
        2,
        False,
        "the producer must keep running and respond to each line with `ok` or `error ...`, and each job must "
        "record its ID",
    )


class JobLedgerError(JobsNotCounted):
    """The producer or the source of completions does not work, for the reason in `failure`."""

    def __init__(self, failure: JobLedgerFailure) -> None:
        super().__init__(describe_failure(failure))
        self.failure = failure
