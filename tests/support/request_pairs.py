"""Builders for the histories of pairs, from the text of what each request does.

A *send* is a text such as "BEGIN; SELECT ...; UPDATE ...; COMMIT -> 409". Its status is 200 unless it ends with one.

- SQL is read by the proxy's parser. A write changes one row, unless it ends with `-- no row`, `-- rejected` or
  `-- no reply`. The names in `_OTHER_CALLS` stand for calls to other dependencies.
- `{run}` is a number that differs from run to run, `{run1}` is the next one, and `{user}` differs between two users.
- In a race, `|` precedes the call at which the first request is held, and that at which the second one waits.
- `>` precedes the calls that follow the response.
"""

import functools
import itertools
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import SMTP_MESSAGE_CALL, Call, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.checks.race_condition import PAIR_CHECK
from raftchaos.scan.history.effects import with_effect
from raftchaos.scan.history.requests import History, Hold, Response, SecondCopy
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import Background, RequestKind, RequestProfile, RequestTraits, Sample, learn_profile
from raftchaos.scan.model.trials import Pair, Trial
from raftchaos.scan.planning import pairs
from raftchaos.scan.planning.observations import SerialPair
from tests.support.proxy.changes import record
from tests.support.repeated_requests import outcome_of
from tests.support.scan_traces import CALL_SECONDS, call, knowledge_of

EARLIER: Final = "POST /earlier"
LATER: Final = "POST /later"
_CLEAN_RUNS: Final = 4
_OTHER_CALLS: Final = {
    "charge": call("payments", "POST /charges"),
    "refund": call("payments", "POST /refunds"),
    "search": call("payments", "POST /search"),
    "mail": structs.replace(
        call("payments", "POST"), proxy="mail", protocol=CallProtocol.SMTP, name=SMTP_MESSAGE_CALL, is_message=True
    ),
    "cache": call("redis", "SET"),
    "job": call("redis", "LPUSH"),
}


@functools.cache
def _call_of(text: str, *, is_mysql: bool) -> Call:
    statement, _, result = text.partition(" -- ")
    parsed = _OTHER_CALLS.get(statement) or structs.replace(record(statement, mysql=is_mysql), proxy="db")
    outcome = {"rejected": CallOutcome.ERROR, "no reply": CallOutcome.CONNECTION_LOST}.get(result, CallOutcome.ANSWERED)
    is_counted = bool(parsed.tables_written) and outcome is CallOutcome.ANSWERED
    return structs.replace(parsed, outcome=outcome, rows_changed=int(result != "no row") if is_counted else None)


@dataclass
class _Send:
    """The calls that a request has yet to make, each with the mark before it."""

    name: str
    calls: list[tuple[str, Call]]
    outcome: Outcome
    sent_at: float = 0.0

    @classmethod
    def parse(cls, name: str, text: str, run: int, user: int, *, is_mysql: bool) -> _Send:
        text, _, status = text.format(run=10 * run, run1=10 * run + 1, user=f"'user {run} {user}'").partition(" -> ")
        calls = []
        in_transaction = False
        for part in filter(None, map(str.strip, text.split(";"))):
            parsed = _call_of(part.lstrip("|> "), is_mysql=is_mysql)
            is_inside = in_transaction and parsed.proxy == "db"
            calls.append((part[0], structs.replace(parsed, connection=user + 1, in_transaction=is_inside)))
            if parsed.kind in (CallKind.BEGIN, CallKind.COMMIT, CallKind.ROLLBACK):
                in_transaction = parsed.kind is CallKind.BEGIN
        return cls(name, calls, outcome_of(int(status or 200)))


class _Trace:
    """Gives the calls of one trial their IDs and their times."""

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self._ticks = itertools.count()

    def now(self) -> float:
        return next(self._ticks) * CALL_SECONDS

    def begin(self, send: _Send) -> Call | None:
        """Begin a request, and return the call at which it waits, if any."""
        send.sent_at = self.now()
        self._run_until(send, "|>")
        return self._start(send) if send.calls and send.calls[0][0] == "|" else None

    def end(self, send: _Send, waiting: Call | None = None) -> Response:
        """Let a request go on to its response, and make the calls that follow that."""
        if waiting is not None:
            self._end(waiting)
        self._run_until(send, ">")
        response = Response(send.name, send.outcome, self.now() - send.sent_at, send.sent_at)
        self._run_until(send, "")
        return response

    def run(self, send: _Send) -> Response:
        return self.end(send, self.begin(send))

    def _run_until(self, send: _Send, marks: str) -> None:
        while send.calls and send.calls[0][0] not in marks:
            self._end(self._start(send))

    def _start(self, send: _Send) -> Call:
        self.calls.append(structs.replace(send.calls.pop(0)[1], id=len(self.calls), started_at=self.now()))
        return self.calls[-1]

    def _end(self, started: Call) -> None:
        self.calls[started.id] = structs.replace(started, ended_at=self.now())

    def history(self, trial: Trial, copies: tuple[Response, ...], hold: Hold | None = None) -> History:
        trace = tuple(self.calls)
        return History(trial, copies[0].outcome, copies[0].seconds, True, trace, trace=trace, copies=copies, hold=hold)


def step(name: str, text: str, *, needs: Iterable[str] = (), is_mysql: bool = False) -> RequestProfile:
    """Return the profile of a step that always makes one send, and takes values from the responses that it `needs`."""
    samples = []
    for run in range(1, _CLEAN_RUNS + 1):
        trace = _Trace()
        response = trace.run(_Send.parse(name, text, run, 0, is_mysql=is_mysql))
        outcome = Outcome(OutcomeKind.GOOD, response.outcome.status)
        samples.append(Sample(outcome, 0.0, response.seconds, trace.now(), tuple(trace.calls)))
    writes = not name.startswith("GET")
    traits = RequestTraits(name, writes, RequestKind.STEP, flow=EARLIER, needed_steps=frozenset(needs))
    return with_effect(learn_profile(traits, samples, Background()), samples, Background())


class TwoRequests:
    """A pair that has had two serial runs of each order.

    Args:
        in_order: The sends of `EARLIER` and `LATER` in a clean run, or those of the first and the second user.
        swapped: The sends of `LATER` and `EARLIER` in the opposite order. Without it, the pair is of two users.
    """

    def __init__(
        self, in_order: tuple[str, str], swapped: tuple[str, str] | None = None, *, is_mysql: bool = False
    ) -> None:
        self.pair = Pair(EARLIER, EARLIER if swapped is None else LATER)
        sends = zip(self.pair.steps, in_order, strict=False)
        self.knowledge = knowledge_of(*(step(name, text, is_mysql=is_mysql) for name, text in sends))
        self._is_mysql = is_mysql
        self._runs = itertools.count(_CLEAN_RUNS + 1)
        for _ in range(2):
            self.first_run = self.run_in_sequence(self.pair.later, *(swapped or in_order))
            if swapped is not None:
                self.run_in_sequence(EARLIER, *in_order)

    def _sends(self, first: str, texts: tuple[str, str]) -> list[_Send]:
        run = next(self._runs)
        names = (first, self.pair.other_than(first))
        sends = [_Send.parse(names[user], texts[user], run, user, is_mysql=self._is_mysql) for user in (0, 1)]
        for send in sends:
            if (usual := self.knowledge.profiles[send.name].outcome).status == send.outcome.status:
                send.outcome = usual  # A flow may expect a refusal.
        return sends

    def run_in_sequence(self, first: str, first_text: str, second_text: str) -> History:
        """Add a serial run that begins with the request of a name."""
        trace = _Trace()
        copies = tuple(map(trace.run, self._sends(first, (first_text, second_text))))
        history = trace.history(pairs.serial_run(self.pair, first, self.knowledge), copies)
        self.knowledge.observe(SerialPair(history))
        return history

    @property
    def races(self) -> list[Trial]:
        """The planned races."""
        return [trial for trial in pairs.trials_of(self.pair, self.knowledge) if trial.faults]

    def race_history(self, first_text: str, second_text: str, first: str = EARLIER) -> History:
        """Return the history of a race, which must be one of the planned ones."""
        held_send, other_send = self._sends(first, (first_text, second_text))
        trace = _Trace()
        held = trace.begin(held_send)
        assert held is not None, "the first request has a call that is held"
        trials = [each for each in self.races if (each.request, each.call) == (first, held.name)]
        assert trials, f"{held.name} is not among {[(each.request, each.call) for each in self.races]}"
        waiting = trace.begin(other_send)
        other_response = trace.end(other_send) if waiting is None else None
        hold = Hold(trace.now(), SecondCopy.ENDED if waiting is None else SecondCopy.WAITING)
        held_response = trace.end(held_send, structs.replace(held, fault_ids=("latency-1",)))
        return trace.history(trials[0], (held_response, other_response or trace.end(other_send, waiting)), hold)

    def judge(self, history: History, **changes: object) -> Judgment:
        """Judge a history, with some of its fields changed."""
        profile = self.knowledge.profiles[history.trial.request]
        return PAIR_CHECK.judge(replace(history, **changes), profile, self.knowledge)

    def race(self, first_text: str, second_text: str, first: str = EARLIER) -> Judgment:
        """Judge a `race_history`."""
        return self.judge(self.race_history(first_text, second_text, first))


def commuting(earlier: str, later: str) -> TwoRequests:
    """Return a pair whose requests make the same calls in either order."""
    return TwoRequests((earlier, later), (later, earlier))


# ---- The sends of a ticket system

READ = "SELECT * FROM tickets WHERE id = {run}"
PAY = "INSERT INTO payments (ticket) VALUES ({run})"


def update(assignments: str, table: str = "tickets") -> str:
    return f"UPDATE {table} SET {assignments} WHERE id = {{run}}"


UNPAID = update("state = 'unpaid'")
COMPLETE = update("state = 'complete'")
OPEN = update("state = 'open'")
TITLE = update("title = 'new'")


def approval_and_payment() -> TwoRequests:
    return TwoRequests((f"{READ}; {UNPAID}", f"{READ}; {PAY}; {COMPLETE}"), (f"{READ}; {PAY}", f"{READ}; {COMPLETE}"))


def edits(extra: str = "") -> TwoRequests:
    """Return two edits of different columns. Whichever comes first makes the extra calls."""
    return TwoRequests(
        (f"{READ}; {OPEN}; {extra}", f"{READ}; {TITLE}"), (f"{READ}; {TITLE}; {extra}", f"{READ}; {OPEN}")
    )


HIGHEST = "SELECT max(number) FROM bills"


def bill(number: str, mark: str = "") -> str:
    return f"{HIGHEST}; {mark} INSERT INTO bills (owner, number) VALUES ({{user}}, {number})"
