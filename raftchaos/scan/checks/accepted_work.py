"""The accepted work check: what status 202 has promised is finished or marked as failed, despite a restart.

The service is restarted between the response and the last write that normally follows it. It is a weakness if that
write never comes, although it does come without the restart.

Not a finding: any write to the same table or path, which may record the failure. The case is not tested if the new
instance only reads that data, since it may be waiting for a lease, or if the service is a development server.
"""

from __future__ import annotations

from typing import Final

from raftchaos.experiments.report.text import format_duration
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness, on_development_server
from raftchaos.scan.history.deployments import DeploymentEvent, RestartHistory
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.deployments import SWEEP_FACTOR
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import request_label

_MAY_RESUME_LATER: Final = NotTested(
    "may_resume_later",
    "the service used the data again, but not in a way that shows the work finished. If it waits for a lease to end, "
    "shorten that, or raise `--timeout`",
    GapKind.UNTESTED,
)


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
