"""The startup check: a start during an outage does no lasting harm.

It is a weakness if a response stays wrong after the outage, or a connection, a write, a job, a periodic call or a
subscription stays away, although a normal start cures that. So is a failed start without an optional dependency.

Not a finding: waiting for a required dependency, or exiting so that a supervisor tries again. Neither is a value that
any start changes, that keeps changing, or that is refreshed within six times `--timeout`. If a worker that is a
program of its own exits, the case is not tested.
"""

from typing import Final

from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness
from raftchaos.scan.checks.framework.lasting_change import harm_of
from raftchaos.scan.history.deployments import DeploymentEvent, StartHistory
from raftchaos.scan.history.deviations import CallOrigin
from raftchaos.scan.model import harms
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.deployments import SWEEP_FACTOR
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_deviations, describe_exit

_NEEDS_OPTIONAL_CAUSE: Final = "needs_optional"
_CAUSES: Final = {CallOrigin.CONNECTION: "never_connects", CallOrigin.REQUEST: "work_skipped"}
_TITLES: Final = {
    "never_connects": "No connection to {} after a start without it",
    "wrong_state": "Wrong responses after a start without {}",
    "work_skipped": "Requests succeed without their writes after a start without {}",
    "work_stopped": "No background work after a start without {}",
}


def judge(history: StartHistory, settings: ScanSettings) -> Judgment:
    if deviations := history.deviations:
        causes = (_CAUSES.get(call.origin, "work_stopped") for call in deviations.missing_calls)
        cause = next(causes, "wrong_state")
        return Weakness(harm_of(deviations), history, cause, SWEEP_FACTOR * settings.recovery_seconds)
    if not history.came_up and history.trial.criticality is Criticality.OPTIONAL:
        # Requests that were not scanned may need the dependency.
        return Weakness(harms.PASSING_ERROR, history, _NEEDS_OPTIONAL_CAUSE, settings.recovery_seconds)
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    history: StartHistory = finding.evidence
    name = dependency.name
    if finding.cause == _NEEDS_OPTIONAL_CAUSE:
        symptom = f"did not come up within {format_duration(history.outage_seconds)}"
        if history.exit_code is not None:
            symptom = describe_exit(history.exit_code)
        return Description(
            title=f"The service does not start without {name}, which is optional",
            text=f"When it was started while {name} was down, the service {symptom}. Once it runs, the scanned "
            f"requests work without {name}.",
            fix=f"Connect to {name} at its first use, or in the background. If other requests need it, scan them too.",
        )
    return Description(
        title=_TITLES[finding.cause].format(name),
        text=f"The service was started while {name} was down. {format_duration(history.waited_seconds)} after {name} "
        f"was back, {describe_deviations(history.deviations)}. A normal start cured that.",
        fix=f"If a call to {name} fails during the start, repeat it until it succeeds, or exit so that a supervisor "
        "starts the service again.",
    )


CHECK = DeploymentCheck(
    name="startup",
    summary="A start during an outage leaves no wrong state, and needs no optional dependency.",
    event=DeploymentEvent.START,
    judge=judge,
    describe=describe,
)
