"""Asks the readiness endpoint while a dependency is down."""

from raftchaos.scan.evidence.timeline import response_text
from raftchaos.scan.history.deployments import DeploymentHistory, DeploymentTrial, ReadinessHistory, reports_ready
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.planning import faults
from raftchaos.scan.procedures.recovery_watch import RESEND_PAUSE_SECONDS
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now


async def ask_during_outage(service: ScannedService, trial: DeploymentTrial) -> DeploymentHistory:
    """Ask the readiness endpoint and send the trial's request while a dependency is down.

    An endpoint may tolerate a few failures, so it gets the recovery time to report the outage of a required dependency.
    """
    endpoint = trial.site.request
    tracer = service.tracer
    await service.ensure_working(endpoint, trial.request)
    outage = faults.outage(service.knowledge.profiles[endpoint], [trial.site.dependency])
    service.health.note_faults(outage)
    tracer.forget()
    (fault,) = await tracer.inject(outage.faults)
    started_at = now()
    limit = service.knowledge.settings.recovery_seconds if trial.criticality is Criticality.REQUIRED else 0.0
    while reports_ready(readiness := await service.send(endpoint)) and now() - started_at < limit:
        await tracer.watch(RESEND_PAUSE_SECONDS)
    waited_seconds = now() - started_at
    tracer.add_milestone(response_text(readiness, endpoint))
    outcome = await service.send(trial.request, service.knowledge.profiles[trial.request].response_timeout_seconds)
    tracer.add_milestone(response_text(outcome, trial.request))
    await tracer.revert_all()
    if not tracer.has_had_effect(fault):
        return DeploymentHistory(trial=trial, gap=Gap.CALL_NOT_HIT)
    return ReadinessHistory(trial=trial, readiness=readiness, outcome=outcome, waited_seconds=waited_seconds)
