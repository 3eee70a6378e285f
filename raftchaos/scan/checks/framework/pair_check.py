"""Judges the trials of pairs for the race condition check, and chooses the calls whose lines a finding shows."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Text
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.checks.framework import races
from raftchaos.scan.checks.framework.check import Evidence, Judgment, Partner, Weakness
from raftchaos.scan.checks.framework.repetition_check import UNKNOWN_RESULT
from raftchaos.scan.history.baseline import route_of
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.classifier import table_of
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.pairs import Aspect, PairResult, is_lasting_write, is_refusal
from raftchaos.scan.history.requests import History, Recovery, is_server_error
from raftchaos.scan.history.serial_orders import Difference, SerialOrders
from raftchaos.scan.history.stale_reads import statement_of
from raftchaos.scan.history.totals import Measure
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.roles import Role
from raftchaos.scan.planning import pairs
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, severity_rank

_ONLY_CONTROL: Final = NotApplicable("only_control", "the requests were sent in sequence")
_FIXED_ORDER: Final = NotApplicable("fixed_order", "the later step is refused or stores nothing if it comes first")
_OTHER_ROWS: Final = NotApplicable("other_rows", "neither request writes after reading a row that the other changes")
CONNECTION_CLOSED: Final = NotTested(
    "connection_closed",
    "in a race, the service closed a connection without a response. Look for a crash in its log",
    GapKind.SUSPICIOUS,
)
STORED_NOTHING: Final = NotTested(
    "stored_nothing",
    "beside another request, this one got its usual status but stored nothing. Check that its response says so",
    GapKind.SUSPICIOUS,
)
ERROR_DID_NOT_RECUR: Final = NotTested(
    "error_did_not_recur",
    "one of the two requests got a server error without any fault, but not when they were sent again. Look at the "
    "service's log",
    GapKind.SUSPICIOUS,
)


class PairDifferences(Evidence, frozen=True, kw_only=True, tag="pair_differences"):
    """The differences between a race of two requests and their serial orders. With none, only the responses differ."""

    requests: tuple[Text, Text]
    """The request that was held, and the other one. All outcomes are in this order."""
    outcomes: tuple[Outcome, ...]
    serial_outcomes: tuple[tuple[Outcome, ...], ...]
    """Those of each order, beginning with that in which the held request comes first."""
    differences: tuple[Difference, ...]
    database: Text
    protocol: CallProtocol
    """Those of the read on which the held request has relied. The call that was held may go elsewhere."""
    rejected_call: Text | None = None
    """The write or the commit that a database has rejected."""


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    """Compare the race of a pair with its serial orders, or say what follows from its first serial run."""
    if history.trial.pair is None:
        return None
    orders = knowledge.serial_orders(history.trial.pair)
    if not history.trial.faults:
        return _result_of_first_run(history, orders, knowledge)
    if history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if gap := history.gap or orders.obstacle or races.why_no_overlap(history):
        return gap
    race = orders.result_of(history)
    if race.is_uncertain:
        return UNKNOWN_RESULT
    rejected = races.rejected_call(history, [call for each in race.profiles for call in each.last_calls])
    serial_outcomes = [copy.outcome for runs in orders.runs.values() for run in runs for copy in run.history.copies]
    if races.has_unhandled_error(history, serial_outcomes, rejected):
        return _weakness(race, orders, knowledge, (), rejected)
    if new_statuses := orders.new_statuses(race):
        if None in new_statuses:
            return CONNECTION_CLOSED
        # A rate limit turns a request away before it can meet the other one.
        return Gap.RACE_RATE_LIMITED if HTTPStatus.TOO_MANY_REQUESTS in new_statuses else None
    differences = orders.differences(race)
    if certain := [difference for difference in differences if not difference.is_doubtful]:
        return _judge_differences(race, orders, knowledge, certain)
    if not orders.orders_with_same_statuses(race) and not any(is_refusal(copy.outcome) for copy in history.copies):
        return races.BOTH_SUCCEEDED
    if gap := races.reason_for_wait(history, race.profiles[1], knowledge.background):
        return gap
    return _note_on(differences[0]) if differences else None


def _judge_differences(
    race: PairResult, orders: SerialOrders, knowledge: Knowledge, differences: Sequence[Difference]
) -> Judgment:
    """Judge a race that differs from both orders. A request that has stored nothing may have told its user so."""
    idle_sender = _sender_without_data(race, orders)
    if idle_sender is None or _hides_lost_write(race, idle_sender, knowledge):
        return _weakness(race, orders, knowledge, differences)
    serial_results = (run for runs in orders.runs.values() for run in runs)
    is_usual = any(_sender_without_data(run, orders) is not None for run in serial_results)
    return _note_on(differences[0]) if is_usual else STORED_NOTHING


def _result_of_first_run(history: History, orders: SerialOrders, knowledge: Knowledge) -> Exemption:
    """Return whether the first serial run of a pair leads to races, or why not. It tests nothing by itself."""
    if _has_passing_error(history, orders):
        return ERROR_DID_NOT_RECUR
    if not history.copies or orders.pair.is_of_two_users:
        if orders.obstacle is not None:
            return orders.obstacle
    elif not orders.runs[orders.pair.later]:
        return _FIXED_ORDER
    return _ONLY_CONTROL if any(trial.faults for trial in pairs.trials_of(orders.pair, knowledge)) else _OTHER_ROWS


def _has_passing_error(history: History, orders: SerialOrders) -> bool:
    """Return whether a serial run has got a server error, although another run of the same order has worked."""
    has_error = any(is_server_error(copy.outcome) for copy in history.copies)
    runs = orders.runs[history.trial.request]
    return has_error and any(not any(is_server_error(copy.outcome) for copy in run.history.copies) for run in runs)


def _sender_without_data(race: PairResult, orders: SerialOrders) -> int | None:
    """Return the position of the one request that has stored no data, although both were accepted, or None."""
    profile = orders.profiles[orders.pair.earlier]
    writes = filter(is_lasting_write, race.total.all_writes)
    stored = [write for write in writes if not orders.classifier.classify(write, profile).role.is_incidental]
    if any(is_refusal(copy.outcome) for copy in race.history.copies):
        return None
    writers = set(map(race.sender_of, stored))
    return next((sender for sender in (0, 1) if writers == {1 - sender}), None)


def _hides_lost_write(race: PairResult, sender: int, knowledge: Knowledge) -> bool:
    """Return whether a request answers as on success, although neither request has written to its main tables."""
    profile = race.profiles[sender]
    main_tables = {resource_of(write.example) for write in essential_writes(profile, knowledge.classifier)}
    is_lost = bool(main_tables) and main_tables.isdisjoint(map(resource_of, race.total.all_writes))
    outcome = race.history.copies[sender].outcome
    # A redirect may leave an error message for the next page, which a race does not read.
    is_final = outcome.status == profile.outcome.status and (outcome.status or 0) < HTTPStatus.MULTIPLE_CHOICES
    response = replace(race.history, outcome=outcome, recovery=Recovery(content=profile.outcome.content))
    return is_lost and is_final and claim_of(response, profile, knowledge.settings) is Claim.SUCCESS


def _note_on(difference: Difference) -> NotTested:
    return NotTested(
        "may_be_harmless_difference",
        f"beside another request, the writes of `{difference.quantity.name.replace('`', '')}` differed from both "
        "serial orders, which may be intended, as for a log or a job. Make sure that it is",
        GapKind.NOTE,
    )


def _weakness(
    race: PairResult,
    orders: SerialOrders,
    knowledge: Knowledge,
    differences: Sequence[Difference],
    rejected: Call | None = None,
) -> Weakness:
    held, other = race.profiles
    held_reads, other_reads = (pairs.relevant_reads(each.name, orders, knowledge) for each in race.profiles)
    read_tables = {table for read in (*held_reads, *other_reads) for table in read.tables_read}
    differences = sorted(differences, key=lambda each: _rank(each, read_tables, knowledge))
    first_read = next(iter(held_reads), race.history.affected_calls[0])
    evidence = PairDifferences(
        requests=(held.name, other.name),
        outcomes=tuple(copy.outcome for copy in race.history.copies),
        serial_outcomes=tuple(
            tuple(copy.outcome for copy in runs[-1].history.copies)[:: -1 if is_reversed else 1]
            for is_reversed, runs in enumerate(orders.orders_for(race))
        ),
        differences=tuple(differences),
        database=first_read.proxy,
        protocol=first_read.protocol,
        rejected_call=None if rejected is None else rejected.name,
    )
    tables = tuple(dict.fromkeys(difference.quantity.name for difference in differences))
    routes = [route_of(orders.profiles[name]) for name in orders.pair.steps]
    action = f"two users at {routes[0]}" if orders.pair.is_of_two_users else " beside ".join(routes)
    origins = [action, *(f"pairs at {table}" for table in tables[:1])]
    # A request loses an update for the same reason beside its own copy.
    origins += [f"{each.quantity.name}.{each.quantity.column}" for each in differences if each.quantity.column]
    writes = [write for difference in differences for write in race.total.writes.get(difference.quantity, ())]
    writes += [call for call in race.calls if rejected is not None and call_key(call) == call_key(rejected)]
    call, read = _calls_to_show(race, 0, writes, held_reads)
    return Weakness(
        severity=_severity_of(differences[0]) if differences else harms.PASSING_ERROR,
        evidence=evidence,
        cause=f"{action}:{tables[0].replace(':', ' ') if tables else 'server_error'}",
        call=call,
        read=read,
        partner=Partner(held.name, other.name, *_calls_to_show(race, 1, writes, other_reads)),
        damage=Damage(
            tables,
            related_tables=() if rejected is None else rejected.tables_written,
            origins=tuple(origins),
            pair=action,
        ),
    )


def _severity_of(difference: Difference) -> Severity:
    if difference.role is Role.HISTORY:
        return harms.RECORD_WRONG
    if difference.quantity.measure is Measure.MESSAGES:
        return harms.SIDE_EFFECT_WRONG
    return harms.WORK_UNEVEN if difference.matches_one_order else harms.DATA_CONTRADICTORY


def _rank(difference: Difference, read_tables: set[str], knowledge: Knowledge) -> tuple[object, ...]:
    """Return a key that puts the most telling difference first. The fingerprint names it, so no timing may decide.

    A table that was read is near the cause. One that many steps write, as with comments, only accompanies their work.
    """
    quantity = difference.quantity
    tables_by_step = ({table_of(write.example) for write in each.effect} for each in knowledge.working_profiles)
    return (
        severity_rank(_severity_of(difference)),
        quantity.is_outside,
        quantity.name not in read_tables,
        list(Aspect).index(difference.aspect),
        sum(quantity.name in tables for tables in tables_by_step) if difference.aspect is Aspect.COUNT else 0,
        quantity.name,
    )


def _calls_to_show(
    race: PairResult, sender: int, damaging_writes: Sequence[Call], reads: Sequence[Call]
) -> tuple[Call | None, Call | None]:
    """Return a request's write that does the damage, and the read on which it relies.

    Both are calls of a clean run, since only those have lines. If that has no such write, the read takes its place.

    Args:
        damaging_writes: Those of both requests in the race, the most telling first.
        reads: Those of the request that the other one may make stale.
    """
    calls = race.calls_of(sender)
    write = next((write for write in damaging_writes if write in calls), None)
    statements = set(map(statement_of, reads))
    stale = [call for call in calls if statement_of(call) in statements and (write is None or call.id < write.id)]
    # An update relies on the read that has loaded its row. Any other write relies on the last check.
    tables = {each.change.table for each in damaging_writes[:1] if each.change and each.change.updated_columns}
    of_table = (read for read in stale if table_of(read) in tables)
    read = next(itertools.chain(of_table, reversed(stale)), None)
    if write is None and read is not None:
        write = next((each for each in race.writes_of(sender) if each.id > read.id), None)
    usual_calls = {statement_of(call): call for call in reversed(race.profiles[sender].calls_until_response)}
    usual_write, usual_read = (call and usual_calls.get(statement_of(call)) for call in (write, read))
    return (usual_read, None) if usual_write is None else (usual_write, usual_read)
