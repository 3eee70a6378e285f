"""Attribution of calls to requests, without any header that the service would have to pass on.

Requests are sent one at a time, so the calls that follow a request are its own, apart from *background traffic* such as
polling. Two measurements keep that apart. The service is watched while it is idle. And each request is sent several
times: a call is *regular* if it follows every one of the last sends, more often than the background rate explains.

If other clients send the same request, even the content of the calls is the same. A call then belongs to the request
only if it precedes so many responses in a row that a coincidence is improbable.

Both rules lose their power when a send takes about half of the time between two background calls, or more. A call that
other clients also cause is then not attributed. And a poller that was seen only once while the service was idle can be
taken for a call of the request.

BEGIN, COMMIT and the other calls without data look the same in a request and in a poller. Within a transaction, they
therefore have the same origin as its statements.
"""

import math
import re
import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import cached_property
from http import HTTPStatus
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Assignment, Call, CallKind, CallProtocol, Change
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.rows import RowChanges
from raftchaos.scan.model.transactions import Transaction, split_transactions

CallKey = tuple[str, str]
"""The dependency and the name of a call."""
ColumnKey = tuple[str, str, str]
"""The dependency, the table and the name of a column."""
_CallContent = tuple[CallKey, str]
"""The key of a call, and the digest of what it sent."""

WARM_SENDS: Final = 3
"""The number of sends that must agree on a call. One more precedes them, which opens connections and fills caches."""
MAX_SENDS: Final = 8
"""The number of sends after which learning stops waiting for agreement. It warms a server with four workers."""
MAX_SENDS_AMONG_TRAFFIC: Final = 16
"""The most sends of a request whose calls the background traffic contains, too; see `needs_another_send`."""
_BATCH_JOB_SENDS: Final = 2
"""The number of runs of a batch job. Each takes seconds, and brings its own pools and caches, so no run is warmer."""
_RATE_MARGIN: Final = 2.0
"""The factor by which calls must exceed the background rate; see `_explained_by_background`."""
_MAX_COINCIDENCE: Final = 0.001
"""The threshold for attributing a call to a request although background traffic has it too.

The probability that the background alone makes the call during every send must be below this.
"""
_RESPONSE_TIMEOUT_BASE_SECONDS: Final = 1.5
"""The fixed part of the time that a request gets to reconnect and to retry a few times."""
_RESPONSE_TIMEOUT_FACTOR: Final = 3.0
"""The multiple of a request's normal duration that is added to `_RESPONSE_TIMEOUT_BASE_SECONDS`."""
_MAX_TRAILING_SECONDS: Final = 0.12
"""Twice the time for which learning watches the calls after a response or its last write."""
SETUP_KINDS: Final = frozenset({CallKind.CONNECT, CallKind.HANDSHAKE})
_TRANSACTION_CONTROL_KINDS: Final = frozenset({CallKind.BEGIN, CallKind.COMMIT, CallKind.ROLLBACK, CallKind.CONTROL})
_NAME_NUMBER: Final = re.compile(r" \(\d+(, with [^()]+)?\)$")


def route_of_step(name: str) -> str:
    """Return the name of a request without the number that tells it from others with the same method and path."""
    return _NAME_NUMBER.sub("", name)


def call_key(call: Call) -> CallKey:
    return (call.proxy, call.name)


@dataclass(frozen=True)
class Sample:
    """A send without faults, and the calls from then until shortly after its response and its later work."""

    outcome: Outcome
    sent_at: float
    responded_at: float
    watched_until: float
    calls: tuple[Call, ...]
    rows: RowChanges = RowChanges()  # noqa: RUF009 - It is immutable.
    later_calls: tuple[Call, ...] = ()
    """The calls after `watched_until`. They are background traffic, or those of a job that only reads."""

    def until(self, end: float) -> Sample:
        """Return the sample in which the calls after `end` are only `later_calls`."""
        calls = tuple(call for call in self.calls if call.started_at <= end)
        later_calls = tuple(call for call in self.calls if call.started_at > end)
        return replace(self, watched_until=min(end, self.watched_until), calls=calls, later_calls=later_calls)


@dataclass(frozen=True)
class Background:
    """The calls that a service made during `seconds` in which no request was in progress."""

    calls: tuple[Call, ...] = ()
    seconds: float = 1.0

    @cached_property
    def keys(self) -> frozenset[CallKey]:
        return frozenset(call_key(call) for call in self.calls if call.kind not in SETUP_KINDS)

    @cached_property
    def digests(self) -> frozenset[str]:
        return frozenset(call.digest for call in self.calls)

    @cached_property
    def control_keys(self) -> frozenset[CallKey]:
        """The calls without data that the transactions of the idle service make, such as BEGIN and COMMIT."""
        calls = (call for transaction in _explicit_transactions(self.calls) for call in transaction)
        return frozenset(call_key(call) for call in calls if call.kind in _TRANSACTION_CONTROL_KINDS)

    def uses(self, dependency: str) -> bool:
        return any(call.proxy == dependency for call in self.calls)


class Occurrence(Enum):
    """When a request makes a call, which determines how a trial can reach it."""

    ALWAYS = auto()
    ON_NEW_CONNECTION = auto()
    """The call sets up a connection that later sends use again."""
    AS_FALLBACK = auto()
    """The request makes the call while another dependency, such as a cache, is down."""
    AFTER_MISS = auto()
    """The request makes the call after a miss in a cache, but does not survive the outage of that cache."""
    AFTER_START = auto()
    """The first send after each start of the service makes the call."""
    SOMETIMES = auto()
    """Some sends made the call, and the scan knows no way to bring it about."""
    UNCERTAIN = auto()
    """The call accompanied every send, but so does background traffic."""
    LIKE_BACKGROUND = auto()
    """The request's transactions make the call, such as BEGIN, but a fault could not tell it from that of a poller."""


@dataclass(frozen=True)
class DistinctCall:
    """All calls of one request that have the same dependency and name."""

    example: Call
    """The first of the calls, in the last send."""
    count: int = 1
    """The number of these calls in one send. If that varies, it is the smallest number."""
    max_count: int = 1
    max_repetitions: int = 1
    """The largest number of calls in one send that have the same content."""
    stable_digests: frozenset[str] = frozenset()
    """The digests of the contents that every send has."""
    connections: frozenset[int] = frozenset()
    """The numbers of the connections that have carried the call, if it is regular."""
    previous_names: tuple[str, ...] = ()
    """If a poller commits too, the name of the call before each COMMIT. Faults select it by that."""
    occurrence: Occurrence = Occurrence.ALWAYS
    fallback_for: str | None = None
    """The dependency during whose outage, or after whose miss, the request makes the call."""

    @property
    def key(self) -> CallKey:
        return call_key(self.example)

    @property
    def is_setup(self) -> bool:
        """Whether the call opens a connection, or is a part of its handshake."""
        return self.kind in SETUP_KINDS

    @property
    def is_regular(self) -> bool:
        """Whether every send makes the call, and not merely to set up a connection."""
        return self.occurrence is Occurrence.ALWAYS and not self.is_setup

    @property
    def dependency(self) -> str:
        return self.example.proxy

    @property
    def name(self) -> str:
        return self.example.name

    @property
    def kind(self) -> CallKind:
        return self.example.kind

    @property
    def protocol(self) -> CallProtocol:
        return self.example.protocol


@dataclass(frozen=True, kw_only=True)
class UsualWrite:
    """The writes of one name that every normal send of a request makes permanent."""

    example: Call
    count: int
    rows: int | None
    """The number of rows that they change, or None if that varies or the server does not report it."""
    has_request_data: bool
    """Whether they contain a value that is unique to the request."""
    seconds_after_response: float | None
    """The longest time from the response until they were permanent, or None if they always were by then."""
    fixed_rows: frozenset[str] = frozenset()
    """The `Change.row_digest` of each row that they change in every send."""
    fixed_values: frozenset[Assignment] = frozenset()
    """The values that they assign in every send, other than times."""

    @property
    def key(self) -> CallKey:
        return call_key(self.example)


class KnownWrite(NamedTuple):
    """A write that was made without faults."""

    key: CallKey
    columns: frozenset[str]
    """The columns that it updates."""
    has_changed_data: bool


@dataclass(frozen=True, kw_only=True)
class JobCall:
    """The first call to one dependency that the response of a request may not wait for."""

    example: Call
    number: int = 1
    """Its position among the request's calls of the same name, starting at 1."""
    is_certain: bool = True
    """Whether it was seen to end after the response. Otherwise only a hold shows whether it is that of a job."""
    is_ambiguous: bool = False
    """Whether another connection has a call of the same name before the response, so that `number` may vary."""
    delay_seconds: float = 0.0
    """How long after the response it may begin."""
    writes: tuple[Call, ...] = ()
    """The writes to any dependency from this call on."""

    @property
    def key(self) -> CallKey:
        return call_key(self.example)


class NextStep(Enum):
    """The kind of step that follows one in the user's own flow."""

    NOTHING = auto()
    """The flow ends, or there is no flow that the user has written."""
    READ = auto()
    WRITE = auto()


class RequestKind(Enum):
    """The way in which a request is sent."""

    STANDALONE = auto()
    """An HTTP request that can be sent at any time, and many times at once."""
    STEP = auto()
    """An HTTP request that needs a run of its flow for each send."""
    BATCH_JOB = auto()
    """A command that runs to its end for each send, and only succeeds or fails."""


@dataclass(frozen=True)
class RequestTraits:
    """The properties that a request declares; see `raftchaos.scan.procedures.request.ScanRequest`."""

    name: str
    writes: bool
    kind: RequestKind
    is_webhook: bool = field(default=False, kw_only=True)
    has_delivery_id: bool = field(default=False, kw_only=True)
    flow: str | None = field(default=None, kw_only=True)
    """The name of the first step of its flow, or None if it has none."""
    is_users_step: bool = field(default=False, kw_only=True)
    """Whether it is a step of a flow that the user has written."""
    needed_steps: frozenset[str] = field(default=frozenset(), kw_only=True)
    next_step: NextStep = field(default=NextStep.NOTHING, kw_only=True)

    @property
    def is_concurrent(self) -> bool:
        """Whether the request can be sent many times at once, and again while a fault is active."""
        return self.kind is RequestKind.STANDALONE

    @property
    def is_batch_job(self) -> bool:
        """Whether the request is a batch job, rather than an HTTP request."""
        return self.kind is RequestKind.BATCH_JOB


@dataclass(frozen=True)
class RequestProfile(RequestTraits):
    """How a request behaves without faults."""

    outcome: Outcome
    """The outcome of the last send, which is the first bad one if there was any."""
    seconds: float
    calls: tuple[DistinctCall, ...] = ()
    """The regular calls, in the order in which they first occur."""
    occasional_calls: frozenset[CallKey] = frozenset()
    """The calls that only some sends made, such as the query that fills a cache."""
    linger_seconds: float = 0.0
    """How long after the response the last regular call ends."""
    last_calls: tuple[Call, ...] = ()
    """The calls of the last send that have the name of a regular call or control its transaction, in order."""
    last_sent_at: float = 0.0
    last_responded_at: float = 0.0
    other_calls: tuple[DistinctCall, ...] = ()
    """The calls that are not regular; see `raftchaos.scan.planning.irregular_calls`."""
    content: StableContent = field(default_factory=StableContent)
    """What the responses had in common. Compare it with `Outcome.content`."""
    effect: tuple[UsualWrite, ...] = ()
    """What every send makes permanent, in order; see `raftchaos.scan.history.effects`."""
    row_changes: tuple[RowChanges, ...] = ()
    """The rows that each of the last sends has changed. There are none unless several were read."""
    sequences: frozenset[ColumnKey] = frozenset()
    """The counters from which it seems to take a number; see `raftchaos.scan.history.sequences`."""
    known_writes: frozenset[KnownWrite] = frozenset()
    """The writes that were made without faults, in any send or by the idle service."""
    job_calls: tuple[JobCall, ...] = ()
    """The first call to each dependency that the response may not wait for; see `raftchaos.scan.planning.job_calls`."""

    @cached_property
    def all_calls(self) -> Mapping[CallKey, DistinctCall]:
        """The regular calls, and then the others. Every check is asked about each of them."""
        return {call.key: call for call in (*self.calls, *self.other_calls)}

    @cached_property
    def transactions(self) -> Sequence[Transaction]:
        """The transactions among `last_calls`. All checks share them, so they must not be changed."""
        return split_transactions(self.last_calls)

    @cached_property
    def changes_by_table(self) -> Mapping[str, Sequence[Change]]:
        """The changes that `last_calls` make to each table, in order."""
        changes: dict[str, list[Change]] = {}
        for call in self.last_calls:
            for change in call.changes:
                changes.setdefault(change.table, []).append(change)
        return changes

    @cached_property
    def calls_until_response(self) -> tuple[Call, ...]:
        """The beginning of `last_calls`, without the work that follows the response."""
        return tuple(call for call in self.last_calls if call.started_at <= self.last_responded_at)

    def is_first_call(self, call: DistinctCall) -> bool:
        """Return whether a call is the first of `all_calls` that goes to its dependency."""
        return call == next(other for other in self.all_calls.values() if other.dependency == call.dependency)

    @property
    def dependencies(self) -> tuple[str, ...]:
        """The dependencies of the regular calls, in the order of their first use."""
        return tuple(dict.fromkeys(call.dependency for call in self.calls))

    @property
    def all_dependencies(self) -> tuple[str, ...]:
        """The `dependencies`, followed by those that have only other calls, such as a bare connect."""
        return tuple(dict.fromkeys(call.dependency for call in self.all_calls.values()))

    @property
    def response_timeout_seconds(self) -> float:
        """The time within which the request ends unless something holds it up, even on a busy machine."""
        return _RESPONSE_TIMEOUT_BASE_SECONDS + _RESPONSE_TIMEOUT_FACTOR * self.seconds

    @property
    def is_refused(self) -> bool:
        """Whether the request is meant to get an error status, as when a flow tries what is not allowed."""
        return (self.outcome.status or 0) >= HTTPStatus.BAD_REQUEST

    @property
    def late_call_seconds(self) -> float:
        """How long after the response a regular call is awaited. A worker may be slower than in the last send."""
        return 2 * self.linger_seconds

    @property
    def trailing_seconds(self) -> float:
        """How long calls may follow the response, apart from the later work for which the tracer waits."""
        return min(self.late_call_seconds, _MAX_TRAILING_SECONDS)

    def may_use(self, dependency: str) -> bool:
        """Return whether a send to the warm service may call a dependency."""
        usual = (Occurrence.ALWAYS, Occurrence.UNCERTAIN)
        usual_keys = (key for key, call in self.all_calls.items() if call.occurrence in usual)
        return any(proxy == dependency for proxy, _ in (*usual_keys, *self.occasional_calls))

    def calls_to(self, dependency: str) -> list[DistinctCall]:
        return [call for call in self.calls if call.dependency == dependency]

    def distinct_call(self, call: Call) -> DistinctCall | None:
        """Return the regular call that has the dependency and the name of `call`."""
        distinct = self.all_calls.get(call_key(call))
        return distinct if distinct is not None and distinct.is_regular else None

    def own_calls(self, calls: Iterable[Call], background: Background) -> tuple[Call, ...]:
        """Return the calls of a trace that background traffic does not explain. A COMMIT needs its statements."""
        own_calls = self.without_background_transactions(calls, background)
        return tuple(
            call for call in own_calls if call_key(call) in background.control_keys or self._is_own(call, background)
        )

    def without_background_transactions(self, calls: Iterable[Call], background: Background) -> tuple[Call, ...]:
        """Return a trace without the transactions of background work.

        A call such as BEGIN or COMMIT that a poller makes too is kept only within one of the request's own
        transactions.
        """
        if not background.control_keys:
            return tuple(calls)
        calls = tuple(calls)
        is_own_by_id: dict[int, bool] = {}
        for transaction in _explicit_transactions(calls):
            if statements := [call for call in transaction if call.kind not in _TRANSACTION_CONTROL_KINDS]:
                is_own = any(self._is_own(statement, background) for statement in statements)
                is_own_by_id.update((call.id, is_own) for call in transaction)
        return tuple(call for call in calls if is_own_by_id.get(call.id, call_key(call) not in background.control_keys))

    def _is_own(self, call: Call, background: Background) -> bool:
        if call_key(call) not in background.keys:
            return True
        distinct = self.distinct_call(call)
        if distinct is None:
            return False
        if distinct.stable_digests:
            return call.digest in distinct.stable_digests
        return call.digest not in background.digests


def has_enough_samples(traits: RequestTraits, samples: Sequence[Sample], idle_keys: Set[CallKey] = frozenset()) -> bool:
    """Return whether further sends would teach nothing new: one has failed, or the last ones made the same calls.

    Args:
        idle_keys: The calls that the service repeats by itself. They come and go however warm it is.
    """
    if samples and not samples[-1].outcome.is_good:
        return True
    if traits.is_batch_job:
        return len(samples) >= _BATCH_JOB_SENDS
    if len(samples) <= WARM_SENDS:
        return False
    # The calls of a quick worker precede some responses and follow others, and it renews its wait at any time.
    common_keys = set.intersection(*(set(map(call_key, sample.calls)) for sample in samples[-WARM_SENDS:]))
    calls = (call for sample in samples[-WARM_SENDS:] for call in calls_in_flight(sample))
    keys = {call_key(call) for call in calls if call.kind is not CallKind.BLOCKING}
    return keys <= common_keys | idle_keys or len(samples) >= MAX_SENDS


def needs_another_send(traits: RequestTraits, samples: Sequence[Sample], background: Background) -> bool:
    """Return whether further sends could show whether a call of the background traffic is the request's own, too."""
    if traits.is_batch_job or not samples[-1].outcome.is_good or len(samples) >= MAX_SENDS_AMONG_TRAFFIC:
        return False
    return _may_prove_own_call(samples, background) or _may_refute_own_call(traits, samples, background)


def _may_refute_own_call(traits: RequestTraits, samples: Sequence[Sample], background: Background) -> bool:
    """Return whether the warm sends have all met a poller, although one of them would fit between two of its calls."""
    warm_samples = samples[-WARM_SENDS:]
    doubtful = set.intersection(*(set(map(call_key, calls_in_flight(sample))) for sample in warm_samples))
    doubtful &= background.keys - background.control_keys
    if doubtful:
        doubtful -= {call.key for call in learn_profile(traits, samples, background).calls}
    quickest_seconds = min(sample.responded_at - sample.sent_at for sample in warm_samples)
    idle_counts = Counter(map(call_key, background.calls))
    return any(quickest_seconds < background.seconds / idle_counts[key] for key in doubtful)


def _may_prove_own_call(samples: Sequence[Sample], background: Background) -> bool:
    """Return whether `MAX_SENDS_AMONG_TRAFFIC` sends could attribute a background call to the request.

    That happens when other clients send the same request. Each send that contains the call makes a coincidence less
    likely, so a slower request or more traffic takes more sends.
    """
    return any(
        coincidence ** (MAX_SENDS_AMONG_TRAFFIC / len(samples)) < _MAX_COINCIDENCE <= coincidence
        for coincidence in _coincidence_by_content(samples, background).values()
    )


def learn_profile(traits: RequestTraits, samples: Sequence[Sample], background: Background) -> RequestProfile:
    """Return the profile of a request from the samples of its sends, of which there is at least one."""
    warm_samples = samples[-WARM_SENDS:]
    last = samples[-1]
    seconds = statistics.median(sample.responded_at - sample.sent_at for sample in warm_samples)
    profile = RequestProfile(traits.name, traits.writes, traits.kind, outcome=last.outcome, seconds=seconds)
    if not last.outcome.is_good:
        return profile

    calls_by_key = [group_by_key(sample.calls) for sample in warm_samples]
    idle_calls_by_key = group_by_key(_unrelated_idle_calls(samples, background))
    window = max(sample.watched_until - sample.sent_at for sample in warm_samples)
    regular: dict[CallKey, DistinctCall] = {}
    for key in calls_by_key[-1]:
        calls_per_send = [calls.get(key, []) for calls in calls_by_key]
        distinct = _regular_call(calls_per_send, idle_calls_by_key.get(key, []), window / background.seconds)
        if distinct is not None and key not in background.control_keys:
            connections = (call.connection for sample in samples for call in sample.calls if call_key(call) == key)
            regular[key] = replace(distinct, connections=frozenset(connections))

    profile = replace(profile, calls=tuple(regular.values()))
    kept_keys = regular.keys() | background.control_keys
    traces = [
        profile.without_background_transactions(
            (call for call in each.calls if call_key(call) in kept_keys), background
        )
        for each in warm_samples
    ]
    regular |= {commit.key: commit for commit in _commits_among_background(traces, background)}

    # A call that does not follow every send, yet starts between two sends, is background traffic with a long period.
    keys_between_sends = {
        call_key(call) for sample in samples[1:] for call in sample.calls if call.started_at > sample.responded_at
    }
    keys_in_flight = {call_key(call) for sample in samples for call in calls_in_flight(sample)}
    background_keys = background.keys
    last_calls = traces[-1]
    ends = [call.ended_at or last.watched_until for call in last_calls if call_key(call) not in background_keys]
    return replace(
        profile,
        is_webhook=traits.is_webhook,
        has_delivery_id=traits.has_delivery_id,
        flow=traits.flow,
        is_users_step=traits.is_users_step,
        needed_steps=traits.needed_steps,
        next_step=traits.next_step,
        calls=tuple(sorted(regular.values(), key=lambda distinct: distinct.example.started_at)),
        occasional_calls=frozenset(keys_in_flight - regular.keys() - background_keys - keys_between_sends),
        linger_seconds=max([last.responded_at, *ends]) - last.responded_at,
        last_calls=last_calls,
        last_sent_at=last.sent_at,
        last_responded_at=last.responded_at,
        content=StableContent.of(sample.outcome.content for sample in samples),
    )


def _commits_among_background(traces: Sequence[Sequence[Call]], background: Background) -> Iterator[DistinctCall]:
    """Yield the request's regular commits that have the same name as those of background traffic.

    `traces` must already lack the transactions of the background.
    """
    for key in background.control_keys:
        commits_per_send = [
            [call for call in trace if call_key(call) == key and call.kind is CallKind.COMMIT] for trace in traces
        ]
        names = {commit.previous_name for commit in commits_per_send[-1] if commit.previous_name}
        # A poller would take most faults that select a name which ends its own transactions too.
        names = names - {call.previous_name for call in background.calls if call_key(call) == key} or names
        commits_per_send = [[call for call in calls if call.previous_name in names] for calls in commits_per_send]
        if (distinct := _regular_call(commits_per_send, (), 0.0)) is not None:
            yield replace(
                distinct,
                connections=frozenset(commit.connection for commits in commits_per_send for commit in commits),
                previous_names=tuple(commit.previous_name for commit in commits_per_send[-1]),
            )


def _unrelated_idle_calls(samples: Sequence[Sample], background: Background) -> list[Call]:
    """Return the background calls without those that the request makes, too, as when other clients send it.

    Such a call starts between each send and its response, although that time is too short for chance to explain it.
    """
    coincidence_by_content = _coincidence_by_content(samples, background)
    return [call for call in background.calls if coincidence_by_content.get(_content(call), 1.0) >= _MAX_COINCIDENCE]


def _coincidence_by_content(samples: Sequence[Sample], background: Background) -> dict[_CallContent, float]:
    """Return, for each call that preceded every response, the probability that background traffic alone does that."""
    contents_in_flight = [set(map(_content, calls_in_flight(sample))) for sample in samples]
    idle_counts = Counter(map(_content, background.calls))
    coincidence_by_content = {}
    for content in set.intersection(*contents_in_flight):
        rate = idle_counts[content] / background.seconds
        coincidence_by_content[content] = math.prod(
            min(1.0, rate * (sample.responded_at - sample.sent_at)) for sample in samples
        )
    return coincidence_by_content


def _content(call: Call) -> _CallContent:
    return (call_key(call), call.digest)


def _regular_call(
    calls_per_send: Sequence[Sequence[Call]], idle_calls: Sequence[Call], window_share: float
) -> DistinctCall | None:
    """Return the regular call that calls of one name amount to, or None if chance or background traffic explains them.

    Args:
        calls_per_send: The calls that followed each send.
        idle_calls: The calls while the service was idle.
        window_share: The time for which one send was watched, divided by the time for which the service was idle.
    """

    def exceeds_background(counts: Iterable[int], idle_count: int) -> bool:
        return min(counts) > _explained_by_background(idle_count, window_share)

    # Most pollers repeat the same content, which tells their calls from the request's calls of the same name.
    digest_counts = [Counter(call.digest for call in calls) for calls in calls_per_send]
    idle_digest_counts = Counter(call.digest for call in idle_calls)
    background_digests = {
        digest
        for digest, idle_count in idle_digest_counts.items()
        if not exceeds_background((counts[digest] for counts in digest_counts), idle_count)
    }
    candidates = [[call for call in calls if call.digest not in background_digests] for calls in calls_per_send]
    stable_digests = frozenset.intersection(*(frozenset(call.digest for call in calls) for calls in candidates))

    # The other pollers, such as those that send the current time, can only be told apart by their rate.
    varying_idle_count = sum(not any(counts[call.digest] for counts in digest_counts) for call in idle_calls)
    if varying_idle_count and stable_digests:
        candidates = [[call for call in calls if call.digest in stable_digests] for calls in candidates]
    elif not exceeds_background(map(len, candidates), varying_idle_count):
        return None
    return DistinctCall(
        example=candidates[-1][0],
        count=min(map(len, candidates)),
        max_count=max(map(len, candidates)),
        max_repetitions=max(max(Counter(call.digest for call in calls).values()) for calls in candidates),
        stable_digests=stable_digests,
    )


def _explained_by_background(idle_count: int, window_share: float) -> int:
    """Return the most calls in every send that a poller explains. `_regular_call` describes the arguments."""
    by_rate = int(_RATE_MARGIN * idle_count * window_share)
    # The idle time may have ended just before the poller's next call.
    whole_periods = int((idle_count + 1) * window_share)
    if idle_count == 0 or whole_periods == 0:
        return by_rate
    return max(by_rate, whole_periods + 1)  # A window can have a call at both ends of its periods.


def group_by_key(calls: Iterable[Call]) -> dict[CallKey, list[Call]]:
    """Return the calls of each dependency and name, without those that set up connections."""
    calls_by_key: dict[CallKey, list[Call]] = defaultdict(list)
    for call in calls:
        if call.kind not in SETUP_KINDS:
            calls_by_key[call_key(call)].append(call)
    return calls_by_key


def _explicit_transactions(calls: Iterable[Call]) -> list[list[Call]]:
    """Return the calls of each transaction that is more than a single write or a stray COMMIT."""
    groups = (transaction.calls for transaction in split_transactions(calls))
    return [group for group in groups if any(call.in_transaction or call.kind is CallKind.BEGIN for call in group)]


def calls_in_flight(sample: Sample) -> list[Call]:
    """Return the calls that started before the response, without those that set up connections."""
    return [call for call in sample.calls if call.started_at <= sample.responded_at and call.kind not in SETUP_KINDS]
