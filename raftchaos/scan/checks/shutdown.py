"""The shutdown check: at the stop signal, the service answers its open requests, and then ends.

The signal is sent while a call of a request is held. It is a weakness if the request then fails, although it survives
the same held call without the signal, or if the service keeps running.

Not a finding: status 503, which tells the client to try another instance. A development server is not tested. The
signal goes straight to the server, so make sure yourself that a wrapper such as `npm start` passes it on.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness, on_development_server
from raftchaos.scan.history.deployments import DeploymentEvent, StopHistory
from raftchaos.scan.model import harms
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label

_KEEPS_RUNNING_CAUSE: Final = "keeps_running"


def judge(history: StopHistory, settings: ScanSettings) -> Judgment:
    # Status 503 tells the client to try another instance.
    is_answered = history.outcome.is_good or history.outcome.status == HTTPStatus.SERVICE_UNAVAILABLE
    if is_answered and history.has_ended:
        return None
    if history.development_server:
        return on_development_server(history.development_server)
    if is_answered:
        return Weakness(harms.SLOW, history, _KEEPS_RUNNING_CAUSE)
    return Weakness(harms.FAULT_AMPLIFIED, history, "request_fails")


def describe(finding: Finding, dependency: Dependency) -> Description:
    history: StopHistory = finding.evidence
    if finding.cause == _KEEPS_RUNNING_CAUSE:
        return Description(
            title=f"The service does not end after {history.signal}",
            text=f"It was still running {format_duration(history.grace_seconds)} after the signal, and was killed.",
            fix="Exit once the open requests are finished: pools and timers may keep the process alive. If your "
            "deployments differ, pass `--stop-signal` or `--stop-grace-period`.",
        )
    return Description(
        title=f"Open requests fail at {history.signal}",
        text=f"When the service got {history.signal} while {request_label(history.trial.request)} was waiting for a "
        f"call, the request {describe_outcome(history.outcome)}.",
        fix="At the signal, stop listening, wait for the open requests, and only then close clients and exit. If your "
        "deployments send another signal, pass `--stop-signal`.",
    )


CHECK = DeploymentCheck(
    name="shutdown",
    summary="At the stop signal, the service responds to its open requests, and ends in time.",
    event=DeploymentEvent.STOP,
    judge=judge,
    describe=describe,
)
