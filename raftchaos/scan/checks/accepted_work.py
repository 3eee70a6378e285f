"""The accepted work check: what a service has confirmed or promised survives a restart.

After status 202, the service gets its stop signal between the response and the last write that normally follows it. It
is a weakness if that write never comes, although it does come without the restart. Any write to the same table or path
may record the failure. The case is not tested if the new instance only reads that data, since it may be waiting for a
lease, or if the service is a development server.

The part `accepted_work.restart` stops or kills the service between two steps of a flow: after a request's work is done,
while its job waits for a call, and while that job waits in its broker. It is a weakness if the flow then fails and data
has turned wrong, or if the job has vanished.

Not a finding: a lost login, a value that the flow does not mind, such as a counter, and a job that is kept as failed.
The case is not tested if the job is still in its broker.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework import later_damage
from raftchaos.scan.checks.framework.check import (
    Check,
    DeploymentCheck,
    Judgment,
    Plan,
    Weakness,
    on_development_server,
)
from raftchaos.scan.checks.framework.later_damage import LaterDamage, describe_damage
from raftchaos.scan.history.deployments import DeploymentEvent, RestartHistory
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.profiles import JobCall, RequestProfile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import JobState, Restart
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.deployments import SWEEP_FACTOR
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import paragraph, request_label

_MAY_RESUME_LATER: Final = NotTested(
    "may_resume_later",
    "the service used the data again, but not in a way that shows the work finished",
    GapKind.UNTESTED,
    remedy="If it waits for a lease to end, shorten that, or raise `--timeout`",
)
_STOP_DURING_WORK: Final = Restart(is_kill=False, job_state=JobState.RUNNING)
"""A graceful stop while a job is running.

After status 202, the deployment's restart trial covers this case, also for work that takes many seconds.
"""


# ---- Work that status 202 has promised


def judge(history: RestartHistory, settings: ScanSettings) -> Judgment:
    if history.was_written:
        return None
    if history.development_server:
        return on_development_server(history.development_server)
    if history.was_looked_up:
        return _MAY_RESUME_LATER
    return Weakness(harms.DATA_LOST, history, history.trial.request, SWEEP_FACTOR * settings.recovery_seconds)


def describe(finding: Finding, dependency: Dependency) -> Description:
    history: RestartHistory = finding.evidence
    return Description(
        title=f"A restart abandons accepted work: {finding.cause}",
        text=f"{request_label(history.trial.request)} got 202, which {history.last_write} normally follows. When the "
        "service was restarted in between, the work was neither finished nor marked as failed within "
        f"{format_duration(history.waited_seconds)}.",
        fix="Finish accepted work before the process exits, or store it, and resume it or mark it as failed after a "
        "start. If another program does that, accept the finding.",
    )


CHECK = DeploymentCheck(
    name="accepted_work",
    summary="Work that was accepted before a restart is finished or marked as failed.",
    event=DeploymentEvent.RESTART,
    judge=judge,
    describe=describe,
)


# ---- A restart between two steps


def plan_restarts(profile: RequestProfile, job: JobCall | None, knowledge: Knowledge) -> Plan:
    trials = after_response.restarts(profile, job, knowledge)
    if profile.outcome.status == HTTPStatus.ACCEPTED:
        return [trial for trial in trials if trial.restart != _STOP_DURING_WORK]
    return trials


def describe_restart(finding: Finding, dependency: Dependency) -> Description:
    evidence: LaterDamage = finding.evidence
    moments = {
        JobState.DONE: "",
        JobState.RUNNING: f" while its job was waiting for {evidence.job_call} at {dependency.name}",
        JobState.QUEUED: " while its job was waiting in the broker",
    }
    fault = (
        f"After {request_label(finding.site.request)} had succeeded, the service was ended by {evidence.signal}"
        f"{moments[evidence.job_state]}, and started again."
    )
    text = paragraph(fault, describe_damage(evidence))
    if not evidence.has_vanished:
        return Description(
            title=f"A restart loses data: {finding.cause}",
            text=text,
            fix="Store the data before the response confirms it, and read it from there, so that it does not live only "
            "in the memory of a process. If it is stored, look at what the shutdown and the start remove or reset.",
        )
    if evidence.job_state is JobState.QUEUED:
        fix = "Keep the queue at a shutdown and at a start, and put into the job all that it needs."
    else:
        fix = (
            "Store the job before the response, in a broker or a table, and remove or acknowledge it only after its "
            "work is done. It can then run twice, so make that harmless. If a periodic task resumes it later, accept "
            "the finding."
        )
    return Description(title=f"A restart loses the job of {finding.cause}", text=text, fix=fix)


RESTART_CHECK = Check(
    name=check_names.ACCEPTED_WORK_RESTART,
    summary="Confirmed data and accepted jobs survive a restart between two steps.",
    plan_after_response=plan_restarts,
    judge=later_damage.judge,
    describe=describe_restart,
    needs_service=True,
    needs_exploration=False,
    compares_requests=True,
)
