"""Recognizes a step that an earlier flow has too, such as the login with which each flow begins.

Such a *shared step* gets its faults only in the first flow. Its name alone proves nothing, so both steps must also have
behaved alike without faults: the same status, statements, stored constants and fields of the response.

That does not yet show the same race. Buying the last item makes the calls of any other purchase, but its second copy
must be refused. So a step that writes is shared only if both flows have also made the same writes before it.

Whatever involves the rest of a flow stays with that flow: the races with other steps, and the restarts after the step.
"""

from collections.abc import Hashable, Sequence

from raftchaos.scan.model.profiles import RequestProfile, route_of_step


def same_steps(step: RequestProfile, profiles: Sequence[RequestProfile]) -> list[RequestProfile]:
    """Return the steps of other flows whose trials would show all that those of a step do.

    Args:
        profiles: The requests that were learned before the step, in order.
    """
    if not (step.is_users_step and step.outcome.is_good):
        return []
    behavior = _behavior(step)
    others = (other for other in profiles if other.is_users_step and other.flow != step.flow)
    # A standalone copy gets trials that a step cannot have.
    alike = [
        other for other in others if (other.is_concurrent or not step.is_concurrent) and _behavior(other) == behavior
    ]
    if not step.writes:
        return alike
    earlier_writes = _earlier_writes(step, profiles)
    return [other for other in alike if _earlier_writes(other, profiles) == earlier_writes]


def _behavior(step: RequestProfile) -> Hashable:
    """Return a value that is equal for steps that do the same, whatever the names and the IDs of their runs."""
    return (
        route_of_step(step.name),
        step.writes,
        step.is_webhook,
        step.has_delivery_id,
        step.outcome.is_good,
        step.outcome.status,
        step.content.filled_paths,
        frozenset((call.key, call.count) for call in step.calls),
        frozenset((call.proxy, call.name, call.statement) for call in step.last_calls),
        frozenset((write.key, write.count, write.rows, write.fixed_values) for write in step.effect),
    )


def _earlier_writes(step: RequestProfile, profiles: Sequence[RequestProfile]) -> list[Hashable]:
    """Return the behavior of each writing step that precedes a step in its flow."""
    behaviors = []
    for other in profiles:
        if other is step:
            break
        if other.flow == step.flow and other.writes:
            behaviors.append(_behavior(other))
    return behaviors
