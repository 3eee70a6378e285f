"""Translates between what the cluster remembers of a service, and the terms of one probe (see `state.damage`)."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from raftchaos.cluster.state.damage import Certainty, Defect, Dismissal, StoppedWork, StoredDamage
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, LinkRole
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.records import RECENT_MS, Second, between
from raftchaos.verdicts.evaluation.service.recovery import PROOFS_OF_NO_RECOVERY


def certainty_of(judgment: Judgment, seconds: Sequence[Second]) -> Certainty:
    """Return how much the damage in a judgment says about the instance with these records."""
    stopped = [defect for defect in judgment.damage if isinstance(defect, StoppedWork)]
    is_suspicion = judgment.objection is not None and judgment.objection.cause not in PROOFS_OF_NO_RECOVERY
    if not is_suspicion or len(stopped) < len(judgment.damage):
        return Certainty.PROVEN
    with_clients = [kind for kind in stopped if kind.role is LinkRole.CLIENTS]
    with_servers = [kind for kind in stopped if kind.role is not LinkRole.CLIENTS]
    only_passes_on = all(any(_is_passed_on(kind, other) for other in with_clients) for kind in with_servers)
    # Either end may have silenced a whole link, as a scheduler does that no longer gives its workers any jobs.
    is_shown_to_serve = all(_is_in_use(kind.port, seconds) for kind in with_clients)
    return Certainty.STARVED if with_clients and only_passes_on and is_shown_to_serve else Certainty.SUSPECTED


def _is_in_use(port: int, seconds: Sequence[Second]) -> bool:
    """Return whether a port has answered in most of the latest seconds."""
    links = [second.link(LinkRole.CLIENTS, port) for second in between(seconds, seconds[-1].end_ms - RECENT_MS)]
    return 2 * sum(any(counts.is_sent for counts in link.messages) for link in links) > len(links)


def _is_passed_on(first: StoppedWork, second: StoppedWork) -> bool:
    """Return whether the service sends one kind in the size in which it gets the other, as a pool or a proxy does."""
    smallest = max(first.first_size_class, second.first_size_class)
    return first.is_sent != second.is_sent and smallest <= min(first.last_size_class, second.last_size_class)


def is_replaced(seconds: Sequence[Second], since_ms: int) -> bool:
    """Return whether all processes in the last record of an instance have started after a time."""
    uptime_ms = seconds[-1].activity.uptime_ms if seconds else None
    return uptime_ms is not None and seconds[-1].end_ms - uptime_ms > since_ms


def defects_for(stored: StoredDamage, dependency: str | None) -> tuple[Defect, ...]:
    """Return a mark's defects for a probe with a dependency. That of another probe is an ordinary server to it."""
    if stored.damage.dependency == dependency:
        return stored.damage.defects
    return tuple(
        replace(defect, role=LinkRole.SERVER)
        if isinstance(defect, StoppedWork) and defect.role is LinkRole.DEPENDENCY
        else defect
        for defect in stored.damage.defects
    )


def dismissed_work(
    dismissals: Iterable[Dismissal], dependency: str | None, seconds: Sequence[Second]
) -> tuple[StoppedWork, ...]:
    """Return the dismissed kinds of a service on the links that a probe with a dependency has seen in its baseline.

    A dependency's link has no port. So that of another probe may be any server here, and a server that this probe does
    not see may be its dependency.
    """
    kinds: list[StoppedWork] = []
    for dismissal in dismissals:
        if dismissal.dependency == dependency:
            kinds += dismissal.kinds
            continue
        links = (link for second in seconds[:MAX_BASELINE_SECONDS] for link in second.activity.links)
        ports = sorted({link.port for link in links if link.role is LinkRole.SERVER})
        for kind in dismissal.kinds:
            if kind.role is LinkRole.DEPENDENCY:
                kinds += [replace(kind, role=LinkRole.SERVER, port=port) for port in ports]
            elif kind.role is LinkRole.SERVER and kind.port not in ports:
                kinds.append(replace(kind, role=LinkRole.DEPENDENCY, port=0))
            else:
                kinds.append(kind)
    return tuple(kinds)
