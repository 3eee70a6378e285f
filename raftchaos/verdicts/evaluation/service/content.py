"""The rules for the content of successful responses, which is known only by its size.

A response is *shrunken* if it is far smaller than any earlier one of its route, as an empty list or an error text is.
It takes a leap to get there, which must be longer than the whole range of the route's sizes so far. That clears a
search, a list that is sometimes empty, and a queue that drains. The first leap must also happen under a fault, and be
followed by more shrunken responses there than chance explains.

Shrunken responses under a fault may be a sensible fallback, so they only rule out that the service has survived. If
they go on after the fault, even as a small share, the service has not recovered.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import dropwhile
from statistics import median_high
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import MAX_ROUTE_LENGTH, FailingRoute, route_checksum
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import OTHER_ROUTES
from raftchaos.verdicts.evaluation.service.answers import Baselines
from raftchaos.verdicts.evaluation.service.records import (
    RECENT_MS,
    SECOND_MS,
    Body,
    Evidence,
    Expectations,
    FaultPeriod,
    Recovery,
    Second,
)

_MIN_LEAP_CLASSES: Final = 24
"""This many size classes make a body about a quarter as large."""
_AFTERMATH_MS: Final = 3000
"""For how long after a fault the responses to the requests that met it may still arrive."""
_CLEAN_RESPONSES: Final = 100
"""A loss is over after this many normal responses in a row, or after `RECENT_MS` without a shrunken one."""
_UNLIKELY: Final = 0.05
"""The p-value that keeps a service from being called survived or recovered."""
_PROVEN: Final = 0.001
"""The p-value that fails a service."""


class Loss(NamedTuple):
    """A route or a check whose responses have lost most of their content under a fault."""

    name: str
    is_check: bool
    usual_responses: int
    """The number of responses before the first fault, none of which was shrunken."""
    max_class: int
    """The largest size class that counts as shrunken."""
    bodies: Sequence[Body]
    """The responses from the first shrunken one on."""

    def until(self, end_ms: int) -> Loss:
        """Return the loss without the responses after a time."""
        return self._replace(bodies=[body for body in self.bodies if body.at_ms <= end_ms])

    def count_after(self, after_ms: int = 0) -> tuple[int, int]:
        """Return the number of shrunken responses after a time, and the number of all."""
        return _count_shrunken([body for body in self.bodies if body.at_ms > after_ms], self.max_class)

    def p_value(self, shrunken: int, total: int) -> float:
        """Return the chance that none of these shrunken responses came before the faults, if nothing has changed."""
        return (total / (total + self.usual_responses)) ** shrunken


def find_losses(
    seconds: Sequence[Second], faults: Sequence[FaultPeriod], usual: Baselines, expectations: Expectations
) -> list[Loss]:
    """Return the routes that have lost their content under one of the faults, and then such checks.

    The checks show what the records cannot, as under TLS. Two kinds of route rightly have no content at times: a long
    poll without events, and an audit's question for a job that is not done yet.
    """
    if not faults:
        return []
    exempt = {OTHER_ROUTES, *(name for name, route in usual.items() if route.may_wait)}
    routes: dict[str, list[Body]] = {}
    for name, body in _bodies(seconds):
        if name not in exempt and not name.startswith(expectations.read_back_prefixes):
            routes.setdefault(name, []).append(body)
    checks = expectations.check_bodies
    losses = [_find_loss(name, bodies, faults, is_check=False) for name, bodies in routes.items()]
    losses += [_find_loss(name, bodies, faults, is_check=True) for name, bodies in checks.items()]
    return [loss for loss in losses if loss is not None]


def _bodies(seconds: Sequence[Second]) -> Iterator[tuple[str, Body]]:
    for second in seconds:
        for route in second.activity.routes:
            for size_class, responses in sorted(route.body_sizes, reverse=True):
                yield route.route, Body(second.end_ms, size_class, responses)


def _find_loss(name: str, bodies: Sequence[Body], faults: Sequence[FaultPeriod], *, is_check: bool) -> Loss | None:
    # The log learns of a fault's start with a delay.
    periods = [(fault.onset_ms - SECOND_MS // 2, fault.end_ms + _AFTERMATH_MS) for fault in faults]
    first_fault_ms = min(start_ms for start_ms, _ in periods)
    before = [body for body in bodies if body.at_ms <= first_fault_ms]
    later = [body for body in bodies if body.at_ms > first_fault_ms]
    leap = _find_leap(before, later) if before else None
    if leap is None:
        return None
    index, max_class = leap
    loss = Loss(name, is_check, sum(body.responses for body in before), max_class, later[index:])
    exposed = [body for body in later if any(start_ms < body.at_ms <= end_ms for start_ms, end_ms in periods)]
    is_due_to_faults = later[index] in exposed and loss.p_value(*_count_shrunken(exposed, max_class)) < _UNLIKELY
    return loss if is_due_to_faults else None


def _find_leap(before: Sequence[Body], later: Sequence[Body]) -> tuple[int, int] | None:
    """Return the index of the first shrunken body in `later` and the largest size class that is shrunken, or None."""
    classes = [body.size_class for body in before]
    smallest = min(classes)
    largest = max(classes)
    smallest_at_first = min(classes[: max(1, len(classes) // 2)])
    if median_high(classes[-3:]) < smallest_at_first:
        return None  # The route was draining already.
    for index, body in enumerate(later):
        if smallest_at_first - smallest > _MIN_LEAP_CLASSES // 3:
            return None  # The route is draining step by step, and its last step will look like a leap.
        max_class = smallest - max(_MIN_LEAP_CLASSES, largest - smallest)
        if body.size_class <= max_class:
            return index, max_class
        smallest = min(smallest, body.size_class)
        largest = max(largest, body.size_class)
    return None


def _count_shrunken(bodies: Sequence[Body], max_class: int) -> tuple[int, int]:
    """Return the number of shrunken responses, and the number of all."""
    shrunken = sum(body.responses for body in bodies if body.size_class <= max_class)
    return shrunken, sum(body.responses for body in bodies)


# ---- Under the faults


def find_harm(losses: Sequence[Loss]) -> Evidence | None:
    """Return the loss with the most shrunken responses, or None if there is none."""
    harms = (Evidence(ServiceCause.CONTENT_LOST, loss.name, *loss.count_after()) for loss in losses)
    return max(harms, key=lambda evidence: evidence.count, default=None)


def count_by_second(losses: Sequence[Loss]) -> Counter[tuple[str, int]]:
    """Count the shrunken responses by their route and the end of their second."""
    counts: Counter[tuple[str, int]] = Counter()
    for loss in losses:
        for body in loss.bodies:
            if body.size_class <= loss.max_class and not loss.is_check:
                counts[loss.name, body.at_ms] += body.responses
    return counts


# ---- After the faults


def judge_recovery(
    losses: Sequence[Loss], since_ms: int, now_ms: int, deadline_ms: int, *, is_interim: bool
) -> Recovery:
    """Return whether all responses have their content again.

    Args:
        losses: The result of `find_losses`, which may reach beyond `now_ms`.
        since_ms: The time from which the service could recover.
        now_ms: The time of the judgment.
        deadline_ms: The time at which the time to recover is over.
        is_interim: Whether a later recovery will be judged too. One normal response is then enough.
    """
    recoveries = []
    for whole_loss in losses:
        loss = whole_loss.until(now_ms)
        if not loss.bodies:
            continue
        end_ms = _find_end(loss, since_ms, now_ms, 1 if is_interim else _CLEAN_RESPONSES)
        if end_ms is not None:
            recoveries.append(Recovery(well_since_ms=end_ms))
        elif now_ms >= deadline_ms:
            # Later responses do not count, since chance would soon bring a few normal ones in a row.
            recoveries.append(_judge_remainder(loss.until(deadline_ms), (since_ms + deadline_ms) // 2))
        else:
            return Recovery(Evidence(ServiceCause.STILL_OBSERVING))
    objections = [recovery.objection for recovery in recoveries if recovery.objection]
    return Recovery(
        objection=max(objections, key=lambda each: each.cause is ServiceCause.CONTENT_STILL_LOST, default=None),
        well_since_ms=max((recovery.well_since_ms for recovery in recoveries), default=0),
        damage=tuple(defect for recovery in recoveries for defect in recovery.damage),
    )


def _find_end(loss: Loss, since_ms: int, now_ms: int, needed_streak: int) -> int | None:
    """Return when a loss ended, or None if it may go on. Responses that shrink again after that have another cause."""
    last_ms = max(since_ms, loss.bodies[0].at_ms)
    streak = 0
    for body in dropwhile(lambda body: body.at_ms <= since_ms, loss.bodies):
        if streak >= needed_streak or body.at_ms - last_ms > RECENT_MS:
            return last_ms
        if body.size_class <= loss.max_class:
            last_ms = body.at_ms
            streak = 0
        else:
            streak += body.responses
    return last_ms if streak >= needed_streak or now_ms - last_ms > RECENT_MS else None


def _judge_remainder(loss: Loss, after_ms: int) -> Recovery:
    """Judge the later half of the time to recover. The earlier half may hold the tail of the outage itself."""
    shrunken, total = loss.count_after(after_ms)
    if not shrunken:
        return Recovery()
    small_bodies = [body for body in loss.bodies if body.size_class <= loss.max_class]
    _, streak = loss.count_after(small_bodies[-1].at_ms)
    if (1 - shrunken / total) ** streak < _UNLIKELY:
        return Recovery()  # It has ended just in time.
    earlier_classes = [body.size_class for body in small_bodies if body.at_ms <= after_ms]
    if small_bodies[-1].size_class > max(earlier_classes, default=loss.max_class):
        return Recovery()  # It is filling again, as a list of recent events does after a restart.
    p_value = loss.p_value(shrunken, total)
    if p_value >= _PROVEN:
        return Recovery(Evidence(ServiceCause.TOO_FEW_REQUESTS, loss.name) if p_value < _UNLIKELY else None)
    evidence = Evidence(ServiceCause.CONTENT_STILL_LOST, loss.name, shrunken, total)
    if loss.is_check or len(loss.name) > MAX_ROUTE_LENGTH:
        return Recovery(evidence)
    defect = FailingRoute(loss.name, route_checksum(loss.name), shrunken / total, 0, loss.max_class)
    return Recovery(evidence, damage=(defect,))


def is_repaired(defect: FailingRoute, seconds: Sequence[Second]) -> bool:
    """Return whether a route that an earlier task has left without its content has enough normal responses again."""
    bodies = [body for name, body in _bodies(seconds) if route_checksum(name) == defect.checksum]
    shrunken, total = _count_shrunken(bodies, defect.shrunken_class or 0)
    return shrunken < defect.bad_share * total / 4 and (1 - defect.bad_share) ** total < _UNLIKELY
