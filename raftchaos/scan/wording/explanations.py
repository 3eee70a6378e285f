"""The explanations of why something was not tested, each with its cause and its remedy."""

from collections.abc import Iterable
from typing import Final

from raftchaos.scan.model.cases import Explanation, Gap
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.results.scan_result import ScannedRequest, ScanResult
from raftchaos.scan.wording.sentences import describe_failure_without_faults, describe_outcome, without_backticks

_GAPS: Final = {
    Gap.REQUEST_FAILS: Explanation("a request fails even without faults"),
    Gap.NO_CALLS: Explanation("no request called it", "Add a request that does"),
    Gap.CALL_NOT_HIT: Explanation("the call was not made again, perhaps because of a cache"),
    Gap.NOT_REPRODUCED: Explanation("a problem showed once, but could not be confirmed"),
    Gap.UNREADABLE_PROTOCOL: Explanation("raftchaos cannot read this protocol, so it cannot tell which calls write"),
    Gap.ENCRYPTED: Explanation(
        "TLS hides the calls",
        "Turn it off for the scan, as with `sslmode=disable` for PostgreSQL, or name a mail server with "
        "`--allow-host smtp://HOST:PORT`",
    ),
    Gap.COLD_CALL: Explanation("only some sends make the call, as when a connection is set up or a cache is filled"),
    Gap.UNATTRIBUTED_CALL: Explanation(
        "the same calls also occur between requests",
        "If they come from another client or a poller of yours, stop it for the scan",
        "Such background traffic is normal for a job queue's own calls",
    ),
    Gap.NOT_PLANNED: Explanation("the check planned nothing", "Let its `plan` yield a trial or a reason"),
    Gap.NO_OUTCOME: Explanation(
        "the request was still waiting when the fault ended", "Shorten its timeouts and retries"
    ),
    Gap.CALL_GONE: Explanation(
        "the call of this finding does not occur", "Pass the same requests, or leave out `--replay`"
    ),
    Gap.UNDECIDED_REPLAY: Explanation(
        "the replay could not decide whether the finding is fixed", "Scan again without `--replay`"
    ),
    Gap.NOT_CONCURRENT: Explanation(
        "this needs a request that can be sent many times at once", "If there is one, name it with `--url`"
    ),
    Gap.TOO_MANY_CALLS: Explanation("there are more calls than a scan tries"),
    Gap.CALLS_DROPPED: Explanation(
        "more calls arrived at once than a scan can record, so some are missing",
        "Scan fewer requests, use less data, or stop other clients",
    ),
    Gap.FAULT_REFUSED: Explanation("the fault could not be injected into this proxy"),
    Gap.SIMILAR_FINDING: Explanation("it was skipped to save time, because a similar trial has a finding"),
    Gap.ENOUGH_LOAD: Explanation(
        "only some calls to each dependency get repeated failures", "If you scan many requests, try fewer"
    ),
    Gap.POSTPONED: Explanation("the time was up before this slow trial", "Raise `--max-duration`"),
    Gap.ENOUGH_HOLDS: Explanation("other calls have used up the time for holding each one", "Raise `--max-duration`"),
    Gap.ONE_AT_A_TIME: Explanation(
        "the second request waited inside the service, so two could not race",
        "Use several processes or threads, and no lock around the whole request",
    ),
    Gap.NEEDS_EARLIER_STEP: Explanation(
        "the flow broke while this step was kept back for a race with the next writing step"
    ),
    Gap.ONE_RUN_AT_A_TIME: Explanation(
        "two runs of the flow disturb each other", "Let each use its own account, data and temporary files"
    ),
    Gap.RACE_RATE_LIMITED: Explanation(
        "one of the two requests got status 429, even after a wait", "If that is a rate limit, raise it for the scan"
    ),
    Gap.CANNOT_KILL: Explanation(
        "the scan kills only a service that it has started", "Put the service's command after `--`"
    ),
    Gap.LONG_LEASE: Explanation(
        "a crash would leave a lock behind that blocks the request for longer than `--timeout`"
    ),
    Gap.ENOUGH_CRASHES: Explanation(
        "each crash costs a start, so only those are tried that may leave other data than a lost reply"
    ),
    Gap.ENOUGH_RESTARTS: Explanation(
        "each restart takes seconds, so only some are tried", "Try more with a longer `--max-duration`"
    ),
    Gap.ENOUGH_OUTAGES: Explanation("only some jobs get a long outage", "Try more with a longer `--max-duration`"),
    Gap.FLOW_CANNOT_WAIT: Explanation(
        "the flow failed when the scan kept a response from it, and sent its later reads ahead of it",
        "Let it wait 60 s for each response",
    ),
    Gap.SERVICE_DOWN: Explanation("the service was down, and could not be restarted"),
    Gap.SERVICE_EXITED: Explanation("the service exited during the trial", "Fix that first"),
    Gap.STORED_DAMAGE: Explanation(
        "a request no longer worked as before, even after a restart",
        "Remove what the scan has left in your data, such as a lock",
    ),
    Gap.REQUEST_REJECTED: Explanation(
        "the service kept refusing a request", "Remove the cause of that refusal, and scan again"
    ),
    Gap.UNEXPLAINED_DAMAGE: Explanation(
        "the service broke, and no finding says why", "Scan the requests one at a time"
    ),
    Gap.BATCH_JOB_FAILS: Explanation(
        "the batch job no longer worked without faults", "Remove what a failed run has left behind"
    ),
    Gap.IRREGULAR_STEP: Explanation(
        "the flow does not send it in every run, or it takes longer than `--timeout`",
        "Send it in each run, or raise that limit",
    ),
    Gap.FLOW_FAILS: Explanation("a flow often failed without faults", "Let each run create its own data"),
    Gap.INVARIANT_FAILS: Explanation(
        "`--verify` fails without faults",
        "Correct it, restore the data, or look for a race between concurrent requests",
    ),
    Gap.INVARIANT_BROKEN: Explanation(
        "`--verify` kept failing after a trial", "Fix the cause, restore the data, and scan again"
    ),
    Gap.WRITES_NOT_ALLOWED: Explanation("requests that write are sent only with `--allow-writes`"),
    Gap.CANNOT_BUILD: Explanation("the scan cannot build its body from the OpenAPI document", "Name it with `--url`"),
    Gap.NOT_REPEATABLE: Explanation("it appears to change or destroy data", "To send it anyway, name it with `--url`"),
    Gap.OPERATION_FAILS: Explanation("no request that the scan has built works"),
    Gap.FAILS_WHEN_REPEATED: Explanation("it worked at first, but was refused later"),
    Gap.NEVER_WROTE: Explanation(
        "it got no error, but wrote nothing",
        "Describe its body, or give a working request with `--url`; if it need not write, `--exclude` it",
    ),
    Gap.NEEDS_LOGIN: Explanation("it gets 401 or 403 without a login"),
    Gap.FORBIDDEN: Explanation(
        "it gets 401 or 403", "The scan may lack a role or a scope, or the feature may be turned off"
    ),
    Gap.NO_RECORD: Explanation("the scan can neither create nor find a record for its path"),
    Gap.NOT_OWN_RECORD: Explanation(
        "the scan has no record of its own to send it for, so it might change existing data"
    ),
    Gap.NO_UNIQUE_VALUE: Explanation(
        "one of its fields may identify an existing record, and the scan has no new value for it"
    ),
    Gap.MAY_CASCADE: Explanation("the record may be tied to an existing one, which its deletion might remove too"),
    Gap.CHANGED_EXISTING_RECORD: Explanation("it wrote to a record that the scan has not created"),
    Gap.OWN_ACCOUNT: Explanation("it might change the account or the login that the scan uses"),
    Gap.NO_LATER_WRITE: Explanation(
        "the scan saw no work after the response that a restart could interrupt",
        "If a worker does it, scan that with `--enqueue`",
    ),
    Gap.CHANGES_AT_START: Explanation("the responses also change after a normal start"),
    Gap.PROGRAM_EXITED: Explanation("a worker exited at the start", "Make sure that a supervisor starts it again"),
    Gap.UNUSED_BY_JOBS: Explanation("the worker did not call it while it did jobs"),
    Gap.NO_EFFECT: Explanation("the worker made no call that the fault affects"),
    Gap.NO_BACKLOG: Explanation("the worker was faster than the producer", "Let each job sleep for 50 ms"),
    Gap.JOB_NOT_HIT: Explanation(
        "the fault may have fallen between jobs",
        "Let each job sleep for 50 ms, and use a producer that works without the worker",
    ),
    Gap.TOO_FEW_RESETS: Explanation("the worker reconnects too slowly for more than 20 resets in a row"),
    Gap.FAILS_WITHOUT_FAULT: Explanation("the worker or its jobs failed, although the fault had no effect"),
    Gap.CANNOT_COUNT_JOBS: Explanation("jobs could no longer be enqueued or counted"),
    Gap.CHECK_FAILED: Explanation("a check raised an exception", "Correct it, or leave it out with `--skip-check`"),
    Gap.SHARDS_DIFFER: Explanation(
        "the shards saw different requests or dependencies", "Give them the same options, ports and data"
    ),
    Gap.TRAFFIC_NOT_ALLOWED: Explanation(
        "traffic to another machine lacked permission", "Add `--allow-traffic`, or turn it off"
    ),
    Gap.SET_UP_STEP: Explanation("`--set-up` names it, so it gets no faults"),
    Gap.EXCLUDED: Explanation("`--include` or `--exclude` leaves it out"),
    Gap.SHARD_MISSING: Explanation("its report is missing"),
    Gap.NO_FAULT: Explanation("no fault has affected a call to it"),
    Gap.SQLITE_FILE: Explanation(
        "the service writes this SQLite database, which got no faults",
        "Let the scan read its rows, and start the service itself",
        "That works only for requests, and outside of Compose",
    ),
    Gap.SQLITE_UNKNOWN: Explanation(
        "the scan could not find out whether the service writes to SQLite; its warning says why"
    ),
    Gap.NOTHING_DECIDED: Explanation("no check has ended in a pass or a finding"),
    Gap.REMOTE_DESTINATION: Explanation("it gets faults only with `--allow-host`"),
    Gap.OTHER_PROGRAM: Explanation("it uses the same dependencies, but is not part of the scanned command"),
    Gap.CHECK_SKIPPED: Explanation("`--check` or `--skip-check` leaves it out"),
    Gap.OUT_OF_TIME: Explanation("the time was up"),
    Gap.SIDECAR_FAILED: Explanation("the sidecar of raftchaos failed"),
    Gap.CANCELLED: Explanation("the run was interrupted"),
}


def explain(code: str, text: str, parts: Explanation | None, request: str, result: ScanResult) -> Explanation:
    """Return a check's own explanation of a reason or, if it has none, that of the `Gap` with this code.

    A `text` without `parts` has neither a remedy nor a remark, so all of it is the cause.
    """
    if not text:
        return explain_gap(Gap(code), request, result.requests)
    return parts or Explanation(text)


def explain_gap(gap: Gap, request: str = "", requests: Iterable[ScannedRequest] = ()) -> Explanation:
    """Return the explanation of a gap, with the service's own response to `request` if that is the cause."""
    outcome = next((scanned.normal_outcome for scanned in requests if scanned.name == request), None)
    failure = None if outcome is None else _describe_failure(gap, outcome)
    return _GAPS[gap] if failure is None else Explanation(without_backticks(failure))


def _describe_failure(gap: Gap, outcome: Outcome) -> str | None:
    """Return how a request fails without faults, or None if a gap is not about that."""
    if gap is Gap.REQUEST_FAILS:
        return describe_failure_without_faults(outcome)
    if gap in (Gap.OPERATION_FAILS, Gap.FAILS_WHEN_REPEATED):
        detail = f" ({outcome.detail.rstrip('.')})" if outcome.detail and outcome.status else ""
        prefix = "it worked at first, and then" if gap is Gap.FAILS_WHEN_REPEATED else "it"
        return f"{prefix} {describe_outcome(outcome)}{detail}"
    return None
