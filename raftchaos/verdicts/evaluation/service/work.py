"""The rules for a service's work, as far as the sizes of its messages show it. They also hold under TLS.

A *stream* is one direction of a link. A *kind* is the messages of about one size in one stream, which tells jobs from
heartbeats. Kinds are measured in *busy slots*, the half seconds in which they occur, so that a burst counts once.

A kind that does not come back is only a *suspicion*, since its producer may have paused, and sizes change. The checks,
a revert or a restart have to settle it. A lower rate never counts, because no threshold separates it from chance.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import StoppedWork
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole, MessageCount, size_class, smallest_size
from raftchaos.verdicts.evaluation.service.records import (
    SECOND_MS,
    Evidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Recovery,
    Second,
    between,
    is_observed,
)

_SLOT_MS: Final = 500
_STEADY_SLOTS: Final = 4
_GAPS_PER_BASELINE: Final = 3.5
"""A steady kind has no gap longer than the baseline divided by this."""
_MAX_CLASS_GAP: Final = 2
"""Size classes that are at most this far apart belong to one kind."""
_ALL_CLASSES: Final = frozenset(range(size_class(2**16) + 1))
_PING_CLASS: Final = size_class(14)
"""The size of a heartbeat, such as PING in Redis."""
_ENCRYPTED_PING_CLASS: Final = size_class(37)
"""The size of a heartbeat or an empty reply under TLS. Real work can be as small."""
_MIN_IRREGULAR_SPAN_MS: Final = 3000
"""Messages that lie closer together may be a single event, which need not recur."""
_RUN_UP_GAPS: Final = 3
"""A kind ran up to a fault if it was busy twice within this many of its longest gaps, plus as many seconds."""
RESUMED_SLOTS: Final = 3
_MAX_BACKOFF_MS: Final = 70_000
"""A client that has not tried to connect for this long has given up. Backoffs commonly end at a minute."""
_MAX_REPLIES_PER_REQUEST: Final = 1.2
_RECONNECTION_MS: Final = 3000
"""The time after the loss of its connections in which a client that keeps them open tries to restore them."""
UNACKNOWLEDGED_MS: Final = 1000
"""A connection whose data has not been acknowledged for this long is dead."""
_MIN_TIMEOUT_MS: Final = 50
"""A connection that is closed sooner after its last message has said goodbye, rather than waited for a reply."""
_FIRST_WRITE_MS: Final = 30_000
"""How long to wait for a write on a connection that has become read-only. Until then, the service looks well."""
_REFUSALS_PER_CONNECTION: Final = 3
"""How many writes a sound client may send on a read-only connection, as in a pipeline, before it discards it."""
_SLOW_MARGIN_MS: Final = 500
_SLOW_FACTOR: Final = 3
"""A server is slow if it takes this multiple of its longest usual time, plus the margin."""
RETRY_FACTOR: Final = 1.5


class Link(NamedTuple):
    """The identity of a link."""

    role: LinkRole
    port: int


_DEPENDENCY: Final = Link(LinkRole.DEPENDENCY, 0)


class Stream(NamedTuple):
    """The sending or the receiving direction of a link."""

    link: Link
    is_sent: bool


class _LinkSecond(NamedTuple):
    """The messages of one link in one second, in both directions."""

    end_ms: int
    messages: Sequence[MessageCount]


_Traffic = Mapping[Link, Sequence[_LinkSecond]]
"""A busy service has a thousand counts a second, and is judged on the leader's event loop, so they are not copied."""


class Kind(NamedTuple):
    """A kind of message, and how it behaved before the first fault."""

    stream: Stream
    size_classes: frozenset[int]
    includes_handshakes: bool
    """Whether the service connects for each call. Otherwise, a new connection's messages only look like work."""
    typical_class: int = 0
    is_steady: bool = False
    longest_gap_ms: int = 0
    """The longest pause after which the kind came back."""

    def busy_slots(self, traffic: _Traffic) -> list[int]:
        """Return the starts of the slots in which this kind occurs, in order."""
        slots = []
        for end_ms, messages in traffic.get(self.stream.link, ()):
            in_first_half = False
            in_second_half = False
            for counts in messages:
                if counts.is_sent != self.stream.is_sent or counts.size_class not in self.size_classes:
                    continue
                if self.includes_handshakes or not counts.in_handshake:
                    in_first_half |= counts.first_half > 0
                    in_second_half |= counts.second_half > 0
                    if in_first_half and in_second_half:
                        break
            if in_first_half:
                slots.append(end_ms - SECOND_MS)
            if in_second_half:
                slots.append(end_ms - _SLOT_MS)
        return sorted(set(slots))


class WorkBaseline(NamedTuple):
    """The traffic of a service before the first fault."""

    kinds: tuple[Kind, ...]
    """The steady kinds, and the irregular ones where they are all the work that the dependency's link shows."""
    faulted_kinds: tuple[Kind, ...]
    """Those on the links that get the faults."""
    is_polled: bool
    """Whether the dependency sends only what the service has asked for."""
    connections: int
    """The least number of open connections to the dependency."""

    @property
    def has_steady_work(self) -> bool:
        """Whether a link that gets the faults has steady messages which are too large for heartbeats."""
        return any(kind.is_steady and kind.typical_class > _ENCRYPTED_PING_CLASS for kind in self.faulted_kinds)

    @property
    def only_listens(self) -> bool:
        """Whether the service keeps a connection on which the dependency sends data unasked, and never calls it."""
        streams = {kind.stream for kind in self.kinds if kind.stream.link == _DEPENDENCY}
        return self.connections > 0 and not self.is_polled and streams == {Stream(_DEPENDENCY, is_sent=False)}


def _traffic(seconds: Sequence[Second]) -> _Traffic:
    """Return the messages of each link. Plain HTTP with clients is left to the rules for answers."""
    traffic: dict[Link, list[_LinkSecond]] = {}
    http_links = set()
    for second in seconds:
        for activity in second.activity.links:
            link = Link(activity.role, activity.port)
            if activity.is_http:
                http_links.add(link)
            traffic.setdefault(link, []).append(_LinkSecond(second.end_ms, activity.messages))
    return {link: link_seconds for link, link_seconds in traffic.items() if link not in http_links}


def _counts_of(stream: Stream, traffic: _Traffic) -> list[MessageCount]:
    return [counts for _, messages in traffic[stream.link] for counts in messages if counts.is_sent == stream.is_sent]


def _total(all_counts: Iterable[MessageCount]) -> int:
    return sum(counts.first_half + counts.second_half for counts in all_counts)


# ---- Before the faults


def learn_work(baseline: Sequence[Second], expectations: Expectations, *, serves_requests: bool) -> WorkBaseline:
    """Return the kinds of message in these seconds. `serves_requests` says that requests call the dependency."""
    start_ms = baseline[0].end_ms - SECOND_MS
    traffic = _traffic(baseline)
    kinds: list[Kind] = []
    faulted_kinds: list[Kind] = []
    streams = [Stream(link, is_sent) for link in traffic for is_sent in (False, True)]
    for stream in streams:
        is_faulted = stream.link == _DEPENDENCY or expectations.dependency is None
        keeps_sizes = expectations.keeps_sent_sizes if stream.is_sent else expectations.keeps_received_sizes
        stream_kinds = _learn_kinds(stream, traffic, start_ms, baseline[-1].end_ms, keeps_sizes or not is_faulted)
        has_steady_work = any(kind.is_steady and kind.typical_class > _ENCRYPTED_PING_CLASS for kind in stream_kinds)
        if has_steady_work or serves_requests or not is_faulted or expectations.watcher:
            stream_kinds = [kind for kind in stream_kinds if kind.is_steady]
        kinds += stream_kinds
        if is_faulted:
            faulted_kinds += stream_kinds
    connections = min(second.link().open_connections for second in baseline[-3:])
    return WorkBaseline(
        kinds=tuple(kinds),
        faulted_kinds=tuple(faulted_kinds),
        is_polled=_DEPENDENCY in traffic and _is_polled(_DEPENDENCY, traffic),
        connections=connections,
    )


def _is_polled(link: Link, traffic: _Traffic) -> bool:
    sent = _total(_counts_of(Stream(link, is_sent=True), traffic))
    received = _total(_counts_of(Stream(link, is_sent=False), traffic))
    return sent > 0 and received <= _MAX_REPLIES_PER_REQUEST * sent + 1


def _learn_kinds(stream: Stream, traffic: _Traffic, start_ms: int, end_ms: int, keeps_sizes: bool) -> list[Kind]:
    """Return a kind for each steady band of sizes, and one for all other sizes if those recur."""
    all_counts = _counts_of(stream, traffic)
    includes_handshakes = 2 * _total(counts for counts in all_counts if counts.in_handshake) > _total(all_counts)
    used_classes = {counts.size_class for counts in all_counts if includes_handshakes or not counts.in_handshake}

    def measure(size_classes: frozenset[int]) -> tuple[Kind, list[int]]:
        seen_classes = sorted(size_classes & used_classes)
        kind = Kind(stream, size_classes, includes_handshakes)
        slots = kind.busy_slots(traffic)
        gaps_ms = [later - earlier for earlier, later in pairwise([start_ms, *slots, end_ms])]
        kind = kind._replace(
            typical_class=seen_classes[len(seen_classes) // 2] if seen_classes else 0,
            is_steady=len(slots) >= _STEADY_SLOTS and max(gaps_ms) * _GAPS_PER_BASELINE <= end_ms - start_ms,
            longest_gap_ms=max(gaps_ms[:-1], default=0),
        )
        return kind, slots

    bands = _bands(used_classes) if keeps_sizes else []
    kinds = [kind for kind, _ in map(measure, bands) if kind.is_steady]
    others, slots = measure(_ALL_CLASSES.difference(*(kind.size_classes for kind in kinds)))
    if slots and slots[-1] - slots[0] >= _MIN_IRREGULAR_SPAN_MS:
        kinds.append(others)
    return kinds


def _bands(size_classes: Iterable[int]) -> list[frozenset[int]]:
    """Group neighboring classes, and widen each group by one class, since sizes drift."""
    groups: list[list[int]] = []
    for number in sorted(size_classes):
        if groups and number - groups[-1][-1] <= _MAX_CLASS_GAP:
            groups[-1].append(number)
        else:
            groups.append([number])
    return [frozenset(range(group[0] - 1, group[-1] + 2)) for group in groups]


def has_work_apart_from(ports: Collection[int], baseline: Sequence[Second], usual: WorkBaseline) -> bool:
    """Return whether most of a service's work was in seconds in which the clients of these ports were silent."""
    clients = {Link(LinkRole.CLIENTS, port) for port in ports}
    traffic = _traffic(baseline)
    with_clients = {second.end_ms for link in clients for second in traffic.get(link, ()) if second.messages}
    apart = _traffic([second for second in baseline if second.end_ms not in with_clients])
    kinds = [kind for kind in usual.faulted_kinds if kind.typical_class > _PING_CLASS]
    return any(2 * len(kind.busy_slots(apart)) > len(kind.busy_slots(traffic)) for kind in kinds)


# ---- After the faults


def running_kinds(seconds: Sequence[Second], usual: WorkBaseline, start_ms: int) -> list[Kind]:
    """Return the kinds that are expected after a fault. A steady one that had ended before the fault is not."""
    longest_gap_ms = max((kind.longest_gap_ms for kind in usual.kinds if kind.is_steady), default=0)
    traffic = _traffic(between(seconds, start_ms - _RUN_UP_GAPS * (longest_gap_ms + SECOND_MS), start_ms + SECOND_MS))
    kinds = []
    for kind in usual.kinds:
        since_ms = start_ms - _RUN_UP_GAPS * (kind.longest_gap_ms + SECOND_MS)
        if not kind.is_steady or sum(slot_ms >= since_ms for slot_ms in kind.busy_slots(traffic)) > 1:
            kinds.append(kind)
    return kinds


def judge_recovery(
    seconds: Sequence[Second],
    usual: WorkBaseline,
    fault: FaultPeriod,
    since_ms: int,
    silence_ms: int,
    expectations: Expectations,
) -> Recovery:
    """Return whether each kind of message is back.

    Args:
        seconds: The records up to the time of the judgment.
        usual: The traffic before the first fault.
        fault: The fault from which the service has to recover.
        since_ms: The time from which it could recover.
        silence_ms: For how long a call may hang on a dead connection.
    """
    now_ms = seconds[-1].end_ms
    is_under_fault = fault.spoils_old_connections and since_ms < fault.end_ms
    waiting_ms = seconds[-1].link().unacknowledged_ms if is_under_fault else 0
    # A pool may find its dead connections one by one, so only a long wait on one of them proves anything.
    if waiting_ms >= silence_ms:
        return Recovery(Evidence(ServiceCause.KEPT_DEAD_CONNECTIONS, duration_ms=now_ms - since_ms))
    is_refused = is_under_fault and fault.kind is PeriodKind.OLD_CONNECTIONS_REFUSING and not usual.only_listens
    if is_refused and holds_old_connections(seconds[-1], fault):
        if now_ms - since_ms < min(_FIRST_WRITE_MS, silence_ms / 2):
            return Recovery(Evidence(ServiceCause.STILL_OBSERVING))
        if refusals := _find_refused_writes(seconds, fault):
            return Recovery(refusals)
    dead_connection = Evidence(ServiceCause.STILL_OBSERVING) if waiting_ms >= UNACKNOWLEDGED_MS else None

    # The first second may still hold what was under way when the fault ended.
    traffic = _traffic(between(seconds, since_ms + SECOND_MS))
    kinds = [kind for kind in running_kinds(seconds, usual, fault.onset_ms) if not _is_dismissed(kind, expectations)]
    slots = {kind: kind.busy_slots(traffic) for kind in kinds}
    missing = [kind for kind in kinds if len(slots[kind]) < (RESUMED_SLOTS if kind.is_steady else 1)]
    if not missing:
        paused = [kind for kind in kinds if kind.is_steady and slots[kind][0] - since_ms > 2 * kind.longest_gap_ms]
        return Recovery(dead_connection, max((slots[kind][0] for kind in paused), default=0))
    if _is_vouched_for_by_audit(kinds, missing, since_ms, expectations):
        return Recovery(dead_connection)

    stopped = [kind for kind in missing if kind.is_steady]
    main_kind = max(stopped or missing, key=lambda kind: (kind.stream.link == _DEPENDENCY, kind.typical_class))
    evidence = Evidence(
        ServiceCause.WORK_NOT_SEEN, _label(main_kind.stream, main_kind.typical_class), duration_ms=now_ms - since_ms
    )
    if not is_observed(seconds, max(since_ms, now_ms - silence_ms), now_ms, completely=True):
        return Recovery(replace(evidence, cause=ServiceCause.NOT_OBSERVED))
    if usual.only_listens and any(kind.stream.link == _DEPENDENCY for kind in missing):
        evidence = replace(evidence, cause=_why_nothing_arrives(seconds, fault, since_ms))
    return Recovery(evidence, damage=tuple(map(_as_defect, stopped)))


def has_resumed(seconds: Sequence[Second], usual: WorkBaseline, fault: FaultPeriod) -> bool:
    """Return whether work that met a fault was seen again. Work that is merely no longer expected proves nothing."""
    since_ms = fault.end_ms if fault.end_ms < seconds[-1].end_ms else fault.start_ms
    traffic = _traffic(between(seconds, since_ms + SECOND_MS))
    kinds = set(usual.faulted_kinds).intersection(running_kinds(seconds, usual, fault.onset_ms))
    return any(kind.typical_class > _PING_CLASS and kind.busy_slots(traffic) for kind in kinds)


def is_link_untouched(seconds: Sequence[Second], usual: WorkBaseline, fault: FaultPeriod) -> bool:
    """Return whether nothing was expected on the link to the dependency, and nothing has happened there in a fault."""
    links = [second.link() for second in between(seconds, fault.onset_ms - 2 * SECOND_MS)]
    is_unused = not usual.faulted_kinds and not any(link.messages or link.attempts for link in links)
    return is_unused and len({link.open_connections for link in links}) == 1


def _is_dismissed(kind: Kind, expectations: Expectations) -> bool:
    return any(
        (dismissed.role, dismissed.port) == kind.stream.link
        and dismissed.is_sent == kind.stream.is_sent
        and dismissed.first_size_class <= kind.typical_class <= dismissed.last_size_class
        for dismissed in expectations.dismissed_work
    )


def _is_vouched_for_by_audit(
    kinds: Sequence[Kind], missing: Sequence[Kind], since_ms: int, expectations: Expectations
) -> bool:
    """Return whether jobs are done again, and this instance may be the one that does them.

    It is not, if it has lost all of its work with the dependency. Another instance would hide that it has lost some.
    """
    work = {kind for kind in kinds if kind.stream.link == _DEPENDENCY and kind.typical_class > _PING_CLASS}
    may_do_jobs = not expectations.has_other_instances and not (work and work.issubset(missing))
    return may_do_jobs and expectations.checks.last_job_done_ms > since_ms + SECOND_MS


def _why_nothing_arrives(seconds: Sequence[Second], fault: FaultPeriod, since_ms: int) -> ServiceCause:
    """Return the proof that a listener can no longer receive anything, however rare that is, or else the suspicion."""
    if any(second.link().attempts for second in between(seconds, max(since_ms, seconds[-1].end_ms - _MAX_BACKOFF_MS))):
        return ServiceCause.WORK_NOT_SEEN
    is_under_fault = fault.kind is PeriodKind.OLD_CONNECTIONS_DEAD and since_ms < fault.end_ms
    if is_under_fault and holds_old_connections(seconds[-1], fault):
        return ServiceCause.KEPT_DEAD_CONNECTIONS
    return ServiceCause.WORK_NOT_SEEN if seconds[-1].link().open_connections else ServiceCause.NOT_RECONNECTED


def has_gone_on(seconds: Sequence[Second], usual: WorkBaseline, since_ms: int) -> bool:
    """Return whether each kind that ran before a pause of the observation has occurred since, and is expected again.

    Without a fault, there is no reconnection whose messages could be taken for work, so one busy slot is enough.
    """
    traffic = _traffic(between(seconds, since_ms))
    still_running = running_kinds(seconds, usual, seconds[-1].end_ms)
    return all(kind in still_running and kind.busy_slots(traffic) for kind in running_kinds(seconds, usual, since_ms))


def _find_refused_writes(seconds: Sequence[Second], fault: FaultPeriod) -> Evidence | None:
    """Return the evidence that the service goes on writing to read-only connections, whatever it tells its clients.

    The proxy has counted the refusals, but not which of the other calls repeat them. A service that has opened no
    connection, or has made too few other calls, cannot have repeated them, unless it has turned to another server.
    """
    now_ms = seconds[-1].end_ms
    under_fault = between(seconds, fault.start_ms)
    recent = between(under_fault, now_ms - _FIRST_WRITE_MS)
    refused = sum(second.activity.refused_calls for second in under_fault)
    recently_refused = sum(second.activity.refused_calls for second in recent)
    # A pool that discards a connection at its first error finds its old connections one by one.
    may_be_discarding = refused <= _REFUSALS_PER_CONNECTION * _connections_before(seconds, fault)
    if not recently_refused or (may_be_discarding and not has_closed_no_connection(seconds, fault)):
        return None
    has_new_connections = any(second.link().attempts for second in under_fault)
    has_other_calls = 2 * sum(second.activity.accepted_calls for second in recent) >= recently_refused
    has_other_server = 2 * _calls_to_new_servers(recent, between(seconds, 0, fault.start_ms)) >= recently_refused
    may_have_repeated = (has_new_connections and has_other_calls) or has_other_server
    is_certain = refused > _REFUSALS_PER_CONNECTION and not may_have_repeated
    cause = ServiceCause.KEPT_READ_ONLY_CONNECTIONS if is_certain else ServiceCause.WRITES_MAY_BE_LOST
    return Evidence(cause, count=refused, duration_ms=now_ms - fault.start_ms)


def _calls_to_new_servers(recent: Sequence[Second], earlier: Sequence[Second]) -> int:
    """Return the number of recent calls to servers that got none in the earlier seconds, such as a fallback."""
    known = {(link.role, link.port) for second in earlier for link in second.activity.links if link.calls}
    links = (link for second in recent for link in second.activity.links if link.role is LinkRole.SERVER)
    return sum(link.calls for link in links if (link.role, link.port) not in known)


def find_slow_server(recent: Sequence[Second], baseline: Sequence[Second]) -> int | None:
    """Return the longest wait for a server that is much slower than before, in milliseconds, or None if none is.

    A server does not count if it gets more calls for each request, since the service's retries may be overloading it.
    """
    links = {Link(link.role, link.port) for second in recent for link in second.activity.links}
    for link in sorted(link for link in links if link.role is not LinkRole.CLIENTS):
        usual_ms = max(second.link(*link).longest_wait_ms for second in baseline)
        waits_ms = [second.link(*link).longest_wait_ms for second in recent if second.link(*link).longest_wait_ms]
        slow_seconds = sum(wait_ms > _SLOW_MARGIN_MS + _SLOW_FACTOR * usual_ms for wait_ms in waits_ms)
        is_slow = slow_seconds >= max(RESUMED_SLOTS, len(waits_ms) / 2)
        if is_slow and _calls_per_request(link, recent) < RETRY_FACTOR * _calls_per_request(link, baseline):
            return max(waits_ms)
    return None


def _calls_per_request(link: Link, seconds: Sequence[Second]) -> float:
    """Return the calls for each request. An attempt to connect is left out, since a timeout calls for a new one."""
    messages = sum(second.link(*link).calls - second.link(*link).attempts for second in seconds)
    return messages / max(1, sum(route.ended for second in seconds for route in second.activity.routes))


def is_dependency_unused(recent: Sequence[Second], usual: WorkBaseline) -> bool:
    """Return whether the service used to send calls to the dependency, and now sends heartbeats at most."""
    kinds = [kind for kind in usual.kinds if kind.stream == Stream(_DEPENDENCY, is_sent=True)]
    traffic = _traffic(recent)
    is_silent = [not kind.busy_slots(traffic) for kind in kinds if kind.typical_class > _PING_CLASS]
    return bool(is_silent) and all(is_silent) and usual.is_polled


def is_link_idle(seconds: Sequence[Second], first_fault: FaultPeriod) -> bool:
    """Return whether the link to the dependency carried nothing, except to replace connections that a fault closed.

    A client that restores its connections by itself begins as soon as it loses them. Any other connects for a call.
    """
    if any(not counts.in_handshake for second in seconds for counts in second.link().messages):
        return False
    first_use_ms = next((second.end_ms for second in seconds if second.link().attempts or second.link().messages), None)
    if first_use_ms is None:
        return True
    connections = _connections_before(seconds, first_fault._replace(start_ms=first_fault.onset_ms - SECOND_MS))
    began_at_once = first_fault.onset_ms - SECOND_MS < first_use_ms <= first_fault.start_ms + _RECONNECTION_MS
    is_restored = 0 < connections <= seconds[-1].link().open_connections
    has_calls = any(route.with_calls for second in seconds for route in second.activity.routes)
    return began_at_once and is_restored and not has_calls


def min_calls_of_worker(baseline: Sequence[Second]) -> int:
    """Return how many calls outside of requests would show steady work in a baseline, in addition to its heartbeats."""
    sent = (counts for second in baseline for counts in second.link().messages if counts.is_sent)
    return _STEADY_SLOTS + _total(counts for counts in sent if counts.size_class <= _PING_CLASS)


def is_repaired(defect: StoppedWork, seconds: Sequence[Second]) -> bool:
    """Return whether a kind of message that an earlier task has left silent is back.

    A defect of a server's link without a port concerns the dependency of that task, which may be any server here.
    """
    traffic = _traffic(seconds)
    is_any_server = defect.role is LinkRole.SERVER and not defect.port
    size_classes = frozenset(range(defect.first_size_class, defect.last_size_class + 1))
    for link in traffic:
        # The dependency has no port, so it may be the server that was an ordinary one in that task.
        may_be_server = defect.role is LinkRole.SERVER and (link == _DEPENDENCY or is_any_server)
        if link == (defect.role, defect.port) or (may_be_server and link.role is not LinkRole.CLIENTS):
            kind = Kind(Stream(link, defect.is_sent), size_classes, includes_handshakes=True)
            if len(kind.busy_slots(traffic)) >= RESUMED_SLOTS:
                return True
    return False


def _connections_before(seconds: Sequence[Second], fault: FaultPeriod) -> int:
    return sum(second.link().open_connections for second in between(seconds, 0, fault.start_ms)[-1:])


def holds_old_connections(second: Second, fault: FaultPeriod) -> bool:
    """Return whether a connection to the dependency from before a fault is still open."""
    link = second.link()
    return link.open_connections > 0 and link.oldest_connection_ms > second.end_ms - fault.start_ms


def has_closed_no_connection(seconds: Sequence[Second], fault: FaultPeriod) -> bool:
    """Return whether all connections to the dependency from before a fault, and all later ones, are still open."""
    new_connections = sum(second.link().attempts for second in between(seconds, fault.start_ms))
    has_all = seconds[-1].link().open_connections >= _connections_before(seconds, fault) + new_connections
    return has_all and holds_old_connections(seconds[-1], fault)


def has_left_old_connections_unused(seconds: Sequence[Second], fault: FaultPeriod) -> bool:
    """Return whether a fault has silenced connections, and no call was seen to wait on any of them.

    A pool that opens a connection just as the fault begins may keep to that one, and retire the silent ones as idle.
    """
    if not (fault.spares_new_connections and _connections_before(seconds, fault)):
        return False
    links = (second.link() for second in between(seconds, fault.onset_ms, fault.end_ms))
    # TCP holds back the FIN of a connection whose data it is sending again, so the end of such a wait may not show.
    return not any(
        link.unacknowledged_ms or max(link.abandoned_wait_ms, link.resent_wait_ms) >= _MIN_TIMEOUT_MS for link in links
    )


def _as_defect(kind: Kind) -> StoppedWork:
    """Return a kind as the range around its typical size. A wider range could include another kind's heartbeats."""
    role, port = kind.stream.link
    foreign_classes = _ALL_CLASSES - kind.size_classes
    first = max((number + 1 for number in foreign_classes if number < kind.typical_class), default=0)
    last = min((number - 1 for number in foreign_classes if number > kind.typical_class), default=max(_ALL_CLASSES))
    return StoppedWork(role, port, kind.stream.is_sent, first, last)


def defect_label(defect: StoppedWork) -> str:
    """Return the name of the kind of message that has stopped."""
    stream = Stream(Link(defect.role, defect.port), defect.is_sent)
    return _label(stream, (defect.first_size_class + defect.last_size_class) // 2)


def _label(stream: Stream, typical_class: int) -> str:
    """Return the name by which the user can recognize a kind, as that of a route or a process."""
    role, port = stream.link
    counterparts = {
        LinkRole.DEPENDENCY: "the dependency",
        LinkRole.SERVER: f"port {port}" if port else "a server",
        LinkRole.CLIENTS: f"the clients of port {port}",
    }
    direction = "to" if stream.is_sent else "from"
    return f"messages of about {smallest_size(typical_class)} bytes {direction} {counterparts[role]}"
