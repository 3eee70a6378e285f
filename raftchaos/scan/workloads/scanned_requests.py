"""Describes for the result what a scan has learned about each request."""

from raftchaos.scan.planning import matrix
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.results.scan_result import LearnedCall, LearnedWrite, Leftover, ScannedRequest


def scanned_requests(service: ScannedService) -> tuple[ScannedRequest, ...]:
    """Return the normal behavior of each request, and what the failure of each dependency does to it."""
    knowledge = service.knowledge
    return tuple(
        ScannedRequest(
            name=profile.name,
            writes=profile.writes,
            normal_outcome=profile.outcome,
            normal_seconds=profile.seconds,
            calls=tuple(LearnedCall(call.dependency, call.name, call.kind, call.count) for call in profile.calls),
            effect=tuple(
                LearnedWrite(*write.key, write.count, write.rows, write.seconds_after_response is not None)
                for write in profile.effect
            ),
            dependencies=matrix.criticalities(profile, sorted(service.tracer.clients), knowledge),
            failing_combinations=matrix.failing_combinations(profile, knowledge),
            leftover=_leftover(profile.name, knowledge),
            flow=service.steps[profile.name].flow_name if profile.is_users_step else None,
            same_as=knowledge.shared_steps.get(profile.name),
            is_set_up=profile.name in knowledge.set_up_steps,
        )
        for profile in knowledge.profiles.values()
    )


def _leftover(request: str, knowledge: Knowledge) -> Leftover | None:
    trials = [past for past in knowledge.past_of_request(request) if past.left_behind]
    # A write that is stored although it seems to fail makes a confusing example.
    trials.sort(key=lambda past: past.trial.loses_reply or bool(past.trial.only_for))
    largest = max(trials, key=lambda past: len(past.left_behind), default=None)
    if largest is None:
        return None
    is_reply_lost = largest.trial.loses_reply
    return Leftover(largest.trial.site, tuple(dict.fromkeys(largest.left_behind)), is_reply_lost)
