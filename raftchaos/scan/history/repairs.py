"""Recognizes *read repair*: a later step of a flow notices what a trial has left wrong, and corrects it.

An example is a page that creates the wallet which a failed sign-up has left out. Such a difference does not last, so it
is no damage. The evidence is a write that the step never makes in a clean run, and that does what the trial has not:

- It is a missing write, with the same content. An empty profile does not replace the one that the user has sent.
- It deletes rows, as many as the trial has added too many. Only a reading step counts, since a flow's clean-up deletes
  whatever it finds.

A step that writes the same in every run, as when it computes a total anew, cannot be told from one that merely replaces
the damaged data. That is not taken for a repair.

A repair counts only for the trial after which it was seen. Another fault may leave the same data behind, but not what
the service needs to notice that: a crash also ends its list of the writes to make up for.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.effects import Effects, count_calls, values_of
from raftchaos.scan.history.requests import History, Repair, Response
from raftchaos.scan.history.totals import Measure, TotalEffect
from raftchaos.scan.history.writes import is_deletion, stored_writes
from raftchaos.scan.model.names import method_of
from raftchaos.scan.model.profiles import Background, CallKey, RequestProfile, UsualWrite, call_key, route_of_step

TrialResult = tuple[bytes, frozenset[tuple[CallKey, int]]]
"""The key of a trial, and how many of each usual write one of its runs lacks."""


@dataclass(frozen=True)
class LaterSteps:
    """The steps with which a flow has gone on after a trial, up to the first one that has failed."""

    history: History
    responses: tuple[Response, ...]
    calls: tuple[Call, ...]


def result_of(history: History, profiles: Mapping[str, RequestProfile]) -> TrialResult:
    """Return the `TrialResult` of a history, which decides whether the repair after another run applies to it too."""
    return (history.trial.key, frozenset(_missing_writes(history, profiles).items()))


def repair_by(later: LaterSteps, profiles: Mapping[str, RequestProfile], background: Background) -> Repair | None:
    """Return what the later steps have corrected, or None if they have corrected nothing."""
    history = later.history
    requests = _requests_of(history)
    usual_writes = {write.key: write for name in requests for write in profiles[name].effect}
    missing = _missing_writes(history, profiles)
    replacements = []
    deletions = []
    for write in _unusual_writes(later, profiles, background):
        if call_key(write) in missing and _has_same_content(write, usual_writes[call_key(write)], history):
            replacements.append(write)
        elif is_deletion(write):
            deletions.append(write)
    made_up = frozenset(key for key, count in count_calls(replacements).items() if count == missing[key])
    removed = Counter[tuple[str, str]]()
    for rows, count in TotalEffect(deletions).counts.items():
        if rows.measure is Measure.ROWS and count < 0:
            removed[rows.table] = -count
    return Repair(made_up, frozenset(removed.items())) if made_up or removed else None


def _requests_of(history: History) -> tuple[str, ...]:
    trial = history.trial
    return (trial.request,) if trial.pair is None else tuple(dict.fromkeys(trial.pair.steps))


def _missing_writes(history: History, profiles: Mapping[str, RequestProfile]) -> Counter[CallKey]:
    effects = Effects.of(history)
    missing: Counter[CallKey] = Counter()
    for name in _requests_of(history):
        missing |= effects.missing(profiles[name])
    return missing


def _unusual_writes(later: LaterSteps, profiles: Mapping[str, RequestProfile], background: Background) -> list[Call]:
    """Return the permanent writes that none of the later steps makes in a clean run, without those of a clean-up.

    A step with the route of the trial's own request does not count, because that is the client's retry. A step without
    a profile counts only if it is a GET: it has made no call during learning, as with SQLite, or gets no faults. Its
    deletions do not count, since it may make them in every run, as a logout does.
    """
    own_routes = set(map(route_of_step, _requests_of(later.history)))
    usual_keys: set[CallKey] = set()
    writes = []
    for response in later.responses:
        step = profiles.get(response.request)
        is_read = method_of(response.request) == "GET" if step is None else not step.writes
        if route_of_step(response.request) in own_routes or (step is None and not is_read):
            continue
        if step is not None:
            usual_keys.update(write.key for write in step.known_writes if write.has_changed_data)
        calls = [call for call in later.calls if 0 <= call.started_at - response.sent_at <= response.seconds]
        own_calls = profiles[later.history.trial.request].own_calls(calls, background)
        may_delete = is_read and step is not None
        writes += [write for write in stored_writes(own_calls) if may_delete or not is_deletion(write)]
    return [write for write in writes if call_key(write) not in usual_keys]


def _has_same_content(write: Call, usual: UsualWrite, history: History) -> bool:
    """Return whether a write stores what a missing one would have. Values that the service generates may differ."""
    attempts = [call for call in history.calls if call_key(call) == usual.key]
    if write.digest and any(attempt.digest == write.digest for attempt in attempts):
        return True
    has_usual_rows = usual.rows is None or write.rows_changed == usual.rows // usual.count
    if not write.changes or not has_usual_rows or not _has_same_rows(write, attempts):
        return False
    values = values_of([write])
    if usual.has_request_data:
        return any(attempt.changes and values_of([attempt]) <= values for attempt in attempts)
    return usual.fixed_values <= values


def _has_same_rows(write: Call, attempts: Sequence[Call]) -> bool:
    """Return whether a write selects the rows of a failed attempt, as far as there was one."""
    attempted_rows = {change.row_digest for attempt in attempts for change in attempt.changes}
    return not attempted_rows or all(change.row_digest in attempted_rows for change in write.changes)
