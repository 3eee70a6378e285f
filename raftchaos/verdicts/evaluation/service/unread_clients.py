"""The rules for clients whose requests cannot be read, as under TLS. What cannot be read has not passed.

Times and closed connections can prove a hang. They cannot rule out an error, nor a hang among the streams of one
connection. So a pass needs a witness: a check that takes the same way as these clients, or watched callers that
make up a fair share of them.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service import answers, work
from raftchaos.verdicts.evaluation.service.baseline import Baseline
from raftchaos.verdicts.evaluation.service.records import CheckEvidence, Evidence, Second, is_observed

_MIN_BUSY_SHARE: Final = 0.25
"""A port that answers in fewer seconds may only serve a scraper of metrics, or the probes of a supervisor."""
_MAX_PEER_CALL_SHARE: Final = 0.1
"""The share of a cluster's own exchanges, such as gossip, that may overlap with a call to the dependency by chance."""
_MIN_HANGING_CLIENTS: Final = 3
"""One client that seems to wait may have sent something that needs no reply."""


def find_ports(seconds: Sequence[Second], baseline: Baseline) -> set[int]:
    """Return the ports on which a service has answered clients that cannot be read.

    A port that was rarely used before the faults counts only if the service shows nothing of its job apart from it.
    """
    counts = _count_answering_seconds(baseline.seconds)
    ports = {port for port, count in counts.items() if count >= _MIN_BUSY_SHARE * len(baseline.seconds)}
    if not answers.serves_requests(baseline.routes, seconds):
        rare_ports = _count_answering_seconds(seconds).keys() - ports
        has_own_work = work.has_work_apart_from(rare_ports, baseline.seconds, baseline.work)
        if not (baseline.work.has_steady_work and has_own_work):
            ports |= rare_ports
    elif baseline.calling_routes:
        ports = {port for port in ports if not _is_port_of_peers(port, baseline.seconds)}
    return ports - answers.find_http_ports(seconds)


def _is_port_of_peers(port: int, baseline: Sequence[Second]) -> bool:
    """Return whether a service also calls a port on which it answers, and those answers seldom need the dependency."""
    turns = [turn for second in baseline if (turn := second.link(LinkRole.CLIENTS, port).turns)]
    is_independent = sum(turn.with_calls for turn in turns) < _MAX_PEER_CALL_SHARE * sum(turn.ended for turn in turns)
    return is_independent and count_messages(baseline, LinkRole.SERVER, [port]) > 0


def count_messages(seconds: Sequence[Second], role: LinkRole, ports: Iterable[int] = (0,)) -> int:
    """Return the number of messages in both directions, which is about the same at both ends of a link."""
    links = (second.link(role, port) for port in ports for second in seconds)
    return sum(counts.first_half + counts.second_half for link in links for counts in link.messages)


def _count_answering_seconds(seconds: Sequence[Second]) -> Counter[int]:
    links = (link for second in seconds for link in second.activity.links if link.role is LinkRole.CLIENTS)
    return Counter(link.port for link in links if any(counts.is_sent for counts in link.messages))


def has_check_as_witness(ports: set[int], exposed: Sequence[Second], checks: CheckEvidence) -> bool:
    """Return whether a check shares the fate of the clients of these ports.

    It does if it has suffered from the faults. If it has not, it must call one of the ports, and no client may have
    waited or been cut off, since the check would then not use the link that got the fault.
    """
    if checks.has_met_fault:
        return True
    turns = (second.link(LinkRole.CLIENTS, port).turns for second in exposed for port in ports)
    troubled_seconds = sum(
        bool(turn.cut_off) or max(turn.slowest_ms, turn.oldest_pending_ms) > answers.LATE_MARGIN_MS
        for turn in turns
        if turn is not None
    )
    return not checks.ports.isdisjoint(ports) and troubled_seconds < _MIN_HANGING_CLIENTS


def find_hang(ports: set[int], under_fault: Sequence[Second], baseline: Sequence[Second]) -> Evidence | None:
    """Return the evidence that clients which never had to wait did so while the dependency was silent, or None."""
    for port in sorted(ports):
        usual = [turn for second in baseline if (turn := second.link(LinkRole.CLIENTS, port).turns)]
        if not usual or any(max(turn.slowest_ms, turn.oldest_pending_ms) > answers.LATE_MARGIN_MS for turn in usual):
            continue
        for second in answers.seconds_of_long_silence(under_fault):
            turn = second.link(LinkRole.CLIENTS, port).turns
            if turn is None or turn.pending < _MIN_HANGING_CLIENTS or turn.oldest_pending_ms < answers.HANG_MS:
                continue
            if is_observed(under_fault, second.end_ms - turn.oldest_pending_ms, second.end_ms, completely=True):
                return Evidence(
                    ServiceCause.REQUESTS_HUNG, f"port {port}", duration_ms=turn.oldest_pending_ms, at_ms=second.end_ms
                )
    return None
