"""Turns the anomalies of a race into a weakness: its cause, its severity, and the calls whose lines the report shows.

The cause is a part of the fingerprint, which users accept in files. So no timing may decide it, and neither its form
nor the ranking of the anomalies may change. It names the most telling anomaly:

| the race of | its cause |
|---|---|
| two copies | `POST /orders:duplicate orders` |
| two different requests | `POST /approve beside POST /pay:orders` |
| two users | `two users at POST /orders:orders` |

Without any anomaly, it ends with `server_error`.
"""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from raftchaos.proxy.results.calls import Call, ValueKind
from raftchaos.scan.checks.framework.check import Partner, Weakness
from raftchaos.scan.checks.framework.repetition_check import (
    Anomalies,
    evidence_of,
    severity_of,
    weakness_of,
    weakness_of_uneven_work,
)
from raftchaos.scan.history.classifier import table_of, words_of
from raftchaos.scan.history.conflicts import conflicting_calls, failed_writes
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect, certain
from raftchaos.scan.history.serializability.baselines import route_of
from raftchaos.scan.history.serializability.comparison import CopyComparison, PairComparison
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.stale_reads import StaleRead, find_stale_reads, reads_total, statement_of, total_behind
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model import harms
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.planning import pairs
from raftchaos.scan.planning.data_writes import writes_of_data
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, Flaw, FlawKind, severity_rank

# ---- Two copies


def weakness_of_copies(comparison: CopyComparison, rejected: Call | None, lost_edit: Call | None = None) -> Weakness:
    """Return the weakness of a race of two copies that has certain anomalies, a lost edit, or a server error.

    Args:
        rejected: The call that a database has rejected, if any.
        lost_edit: The write that both copies have made despite a precondition, if any.
    """
    profile = comparison.baseline.profile
    stale_reads = find_stale_reads(comparison)
    # The check on which a request relies is among the reads that a second copy in sequence makes too.
    checks = [stale for stale in stale_reads if call_key(stale.read) in comparison.baseline.second_reads]
    lesser_kinds = (AnomalyKind.UNBALANCED, AnomalyKind.MISSING)
    conflicts = [anomaly for anomaly in certain(comparison.anomalies) if anomaly.kind not in lesser_kinds]
    conflicts.sort(key=lambda anomaly: _rank_for_copies(anomaly, comparison, checks))
    unfinished = certain([*comparison.unbalanced(), *comparison.missing()])

    candidates = []
    if lost_edit is not None:
        candidates.append(replace(weakness_of(comparison, conflicts), severity=harms.DATA_LOST, call=lost_edit))
    if conflicts:
        candidates.append(weakness_of(comparison, conflicts))
    if unfinished:
        candidates.append(weakness_of_uneven_work(comparison, unfinished))
    if not candidates:
        usual_calls = (call for call in profile.last_calls if rejected and call_key(call) == call_key(rejected))
        candidates.append(replace(weakness_of(comparison, (), harms.PASSING_ERROR), call=next(usual_calls, None)))
    weakness = min(candidates, key=lambda candidate: severity_rank(candidate.severity))

    if weakness.call is None and comparison.history.trial.locked_table is not None:
        waiting = statement_of(comparison.history.affected_calls[0])
        same_statements = (call for call in profile.last_calls if statement_of(call) == waiting)
        weakness = replace(weakness, call=next(same_statements, None))

    evidence = weakness.evidence
    assert isinstance(evidence, Anomalies)
    stale, is_shown = _stale_read_of(weakness, checks if conflicts else stale_reads)
    read = stale.read if stale is not None and is_shown else None
    total = None
    if weakness.call is not None:
        earlier_reads = [each.read for each in stale_reads if each.read.id < weakness.call.id]
        total = total_behind(weakness.call, earlier_reads)
    evidence = structs.replace(
        evidence,
        is_recount=total is not None,
        rejected_call=None if rejected is None else rejected.name,
        is_lost_edit=lost_edit is not None,
        stale_operation=None if stale is None or stale.write.change is None else stale.write.change.operation,
        is_stale_total=stale is not None and reads_total(stale.read),
    )
    return replace(
        weakness,
        cause=f"{weakness.cause}:{_name_of_damage(evidence)}",
        evidence=evidence,
        read=total or read,
        damage=_damage_of_copies(weakness, evidence, stale, profile),
    )


def _rank_for_copies(anomaly: Anomaly, comparison: CopyComparison, checks: Sequence[StaleRead]) -> tuple[int, ...]:
    """Return a key that puts the most telling anomaly first."""
    quantity = anomaly.quantity
    if anomaly.kind is not AnomalyKind.DUPLICATE:
        # Documents and totals are usually derived from a plain number, as `total_qty` is from `qty`.
        is_document = anomaly.value_kind is ValueKind.DOCUMENT
        return (0, is_document, len(words_of(quantity.column or "")), anomaly.kind is not AnomalyKind.OVERWRITTEN)
    # A write before the last check only prepares the work, as an address prepares an order. Among the other writes, a
    # single row, such as the order, says more than many, such as its lines.
    write = comparison.baseline.usual_write(quantity)
    is_preparation = write is None or any(check.read.id > write.id for check in checks)
    return (1, is_preparation, abs(anomaly.expected_count or 1))


def _stale_read_of(weakness: Weakness, stale_reads: Sequence[StaleRead]) -> tuple[StaleRead | None, bool]:
    """Return the stale read that most likely caused a weakness, and whether it is certain enough to be shown.

    It is preferably one of the table with the damage. Of the others, that of a row which the request then changes is
    more likely to be its check than one that finds no row, as when an ORM loads all related rows in advance.
    """
    own_table = None if weakness.call is None else resource_of(weakness.call)
    of_own_table = [stale for stale in stale_reads if resource_of(stale.write) == own_table]
    of_changed_rows = [stale for stale in stale_reads if stale.has_existing_row and stale.certainty > 0]
    candidates = of_own_table or of_changed_rows or stale_reads
    if not candidates:
        return None, False
    likeliest = max(reversed(candidates), key=lambda stale: stale.certainty)
    # Of several joins, most probably concern other rows.
    return likeliest, likeliest.certainty > 0 or len(candidates) == 1


def _name_of_damage(evidence: Anomalies) -> str:
    if evidence.is_lost_edit:
        return "lost_edit"
    if not evidence.anomalies:
        return "server_error"
    first = evidence.anomalies[0]
    return f"{first.kind} {first.quantity.name}".replace(":", " ")


def _damage_of_copies(
    weakness: Weakness, evidence: Anomalies, stale: StaleRead | None, profile: RequestProfile
) -> Damage:
    """Return the damage of a race of copies, with the flaws by which findings with the same cause are joined."""
    stale_write = None if stale is None else stale.write
    related_tables = [write.change.table for write in (stale_write, weakness.call) if write and write.change]
    # Requests with one route may take different branches, as when one creates what the other changes.
    write = weakness.call or stale_write
    flaws = [
        _missing_lock("request", profile.name),
        _missing_lock("write", route_of(profile), "" if write is None else write.name),
    ]
    lost_columns = [anomaly.quantity for anomaly in evidence.anomalies if anomaly.kind is AnomalyKind.LOST_UPDATE]
    flaws += [
        _missing_lock("column", f"{column.name}.{column.column}") for column in lost_columns if column.name != "*"
    ]
    if stale_write is not None:
        flaws.append(_unguarded_write(stale_write, profile))
    return structs.replace(weakness.damage, related_tables=tuple(related_tables), flaws=tuple(flaws))


def _missing_lock(*place: str, is_observed: bool = False) -> Flaw:
    """Return a `MISSING_LOCK` flaw. The first item of `place` is the kind of thing that lacks a lock."""
    return Flaw(FlawKind.MISSING_LOCK, place, is_observed=is_observed)


def _unguarded_write(write: Call, profile: RequestProfile, *, is_observed: bool = False) -> Flaw:
    """Return the flaw that a write can come between another request's read and its use."""
    return _missing_lock("unguarded write", route_of(profile), write.name, is_observed=is_observed)


# ---- Pairs


def weakness_of_pair(comparison: PairComparison, rejected: Call | None, knowledge: Knowledge) -> Weakness:
    """Return the weakness of a race of a pair that has certain anomalies, or a server error.

    Args:
        rejected: The call that a database has rejected, if any.
    """
    race = comparison.run
    baseline = comparison.baseline
    held, other = race.profiles
    held_reads = pairs.relevant_reads(held.name, baseline, knowledge)
    other_reads = pairs.relevant_reads(other.name, baseline, knowledge)
    read_tables = {table for read in (*held_reads, *other_reads) for table in read.tables_read}

    anomalies = certain(comparison.anomalies)
    anomalies = [anomaly for anomaly in anomalies if anomaly.kind is not AnomalyKind.UNBALANCED] or anomalies
    anomalies.sort(key=lambda anomaly: _rank_for_pair(anomaly, comparison, read_tables, knowledge))
    severity = _severity_in_pair(anomalies[0], comparison) if anomalies else harms.PASSING_ERROR
    if anomalies:
        rejected = None

    damaged_tables = {anomaly.quantity.name for anomaly in anomalies[:1]}
    totals = [read for read in (*held_reads, *other_reads) if reads_total(read)]
    first_read = next(iter(held_reads), race.history.affected_calls[0])
    damaging_writes = [write for anomaly in anomalies for write in race.effect.writes.get(anomaly.quantity, ())]
    if not anomalies:
        damaging_writes = failed_writes(race, rejected)
    held_calls = conflicting_calls(race, 0, damaging_writes, held_reads)
    other_calls = conflicting_calls(race, 1, damaging_writes, other_reads)
    evidence = structs.replace(
        evidence_of(comparison, anomalies),
        is_recount=bool(anomalies) and held_calls.is_recount,
        pair=(held.name, other.name),
        database=first_read.proxy,
        protocol=first_read.protocol,
        is_stale_total=any(damaged_tables.intersection(read.tables_read) for read in totals),
        rejected_call=None if rejected is None else rejected.name,
    )
    damage = _damage_of_pair(comparison, anomalies, rejected, knowledge)
    return Weakness(
        severity=severity,
        evidence=evidence,
        cause=f"{_name_of_pair(comparison)}:{damage.tables[0].replace(':', ' ') if anomalies else 'server_error'}",
        call=held_calls.call,
        read=held_calls.read,
        partner=Partner(held.name, other.name, other_calls.call, other_calls.read),
        damage=damage,
        rows=comparison.row_evidence(anomalies),
    )


def _severity_in_pair(anomaly: Anomaly, comparison: PairComparison) -> Severity:
    severity = severity_of(anomaly, comparison)
    if anomaly.kind is AnomalyKind.UNBALANCED:
        return max(severity, harms.WORK_UNEVEN, key=severity_rank)
    return severity


def _rank_for_pair(
    anomaly: Anomaly, comparison: PairComparison, read_tables: set[str], knowledge: Knowledge
) -> tuple[object, ...]:
    """Return a key that puts the most telling anomaly first.

    A table that was read is near the cause. One that many steps write, as with comments, only accompanies their work.
    The writers count first: if a worker makes the same read, timing decides whether it is attributed to the request.
    """
    quantity = anomaly.quantity
    is_count = anomaly.aspect is Aspect.COUNT
    writer_count = 0
    if is_count:
        for profile in knowledge.working_profiles:
            writer_count += any(table_of(write.example) == quantity.name for write in profile.effect)
    return (
        severity_rank(_severity_in_pair(anomaly, comparison)),
        quantity.is_outside,
        is_count and quantity.name in knowledge.classifier.shared_tables,
        quantity.name not in read_tables,
        list(Aspect).index(anomaly.aspect),
        writer_count,
        quantity.name,
    )


def _name_of_pair(comparison: PairComparison) -> str:
    routes = [route_of(profile) for profile in comparison.baseline.own_profiles]
    return f"two users at {routes[0]}" if comparison.baseline.pair.is_of_two_users else " beside ".join(routes)


def _damage_of_pair(
    comparison: PairComparison, anomalies: Sequence[Anomaly], rejected: Call | None, knowledge: Knowledge
) -> Damage:
    """Return the damage of a race of a pair, with the flaws by which findings with the same cause are joined."""
    quantities = [anomaly.quantity for anomaly in anomalies]
    # Whatever the two requests damage together, the trial shows that neither waits for the other.
    flaws = [_missing_lock("pair", _name_of_pair(comparison), is_observed=True)]
    if quantities:
        flaws.append(_missing_lock("table", quantities[0].name))
    # A request loses an update for the same reason beside its own copy.
    flaws += [_missing_lock("column", f"{each.name}.{each.column}") for each in quantities if each.column]
    # One request can overwrite the other's change although each is safe beside its own copy.
    overwriting_kinds = (AnomalyKind.LOST_UPDATE, AnomalyKind.OVERWRITTEN)
    if anomalies and not any(anomaly.kind in overwriting_kinds for anomaly in anomalies):
        for write in _writes_of_both(comparison.run, knowledge):
            # Many steps add a comment or the like, so a new row counts only if it is the damage.
            if write.updated_columns or table_of(write) == quantities[0].name:
                profiles = comparison.baseline.own_profiles
                flaws += [_unguarded_write(write, profile, is_observed=True) for profile in profiles]
    return Damage(
        tables=tuple(dict.fromkeys(quantity.name for quantity in quantities)),
        related_tables=() if rejected is None else rejected.tables_written,
        flaws=tuple(dict.fromkeys(flaws)),
    )


def _writes_of_both(race: Run, knowledge: Knowledge) -> list[Call]:
    """Return the writes of data that both requests make with one statement. In that code, they race as copies do."""
    other_statements = {(statement_of(write), write.updated_columns) for write in race.writes_of(1)}
    shared = [write for write in race.writes_of(0) if (statement_of(write), write.updated_columns) in other_statements]
    return writes_of_data(shared, race.profiles[0], knowledge)
