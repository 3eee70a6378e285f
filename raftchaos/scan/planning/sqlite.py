"""Adapts trials to SQLite. A file has no connection that could hang or break, so it gets only two faults.

A transaction can be held, or its commit can fail. Checks plan these as for any database, and need not know SQLite.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.sqlite import (
    COMMIT,
    FAILURE_FAULT,
    HOLD_FAULT,
    SELECTOR_PARAMETER,
    may_change_nothing,
    selector_of_transaction,
)
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Trial

NOT_FOR_FILE: Final = NotApplicable(
    "not_for_file", "SQLite is a file, which has no connection, and whose transactions fail as a whole"
)
_NO_CRASH: Final = NotTested(
    "no_crash_in_sqlite", "the scan does not kill a service right after a commit in SQLite", GapKind.OUT_OF_SCOPE
)


def is_sqlite(call: Call) -> bool:
    """Return whether a call stands for a part of a SQLite transaction."""
    return call.protocol is CallProtocol.SQLITE


def with_transaction(fault: TrialFault, request: str, calls: Sequence[Call], *, has_rival: bool = False) -> TrialFault:
    """Return a fault that also names its SQLite transaction, if it selects one among a request's usual calls.

    Args:
        has_rival: Whether a second request is to run while the transaction is held.
    """
    if not _suits_sqlite(fault):
        return fault
    selector = fault.parameters["call"]
    namesakes = [
        call
        for call in calls
        if call_key(call) == (fault.proxy, selector["name"]) and selector.get("after") in (None, call.previous_name)
    ]
    selected = next(iter(namesakes[selector.get("number", 1) - 1 :]), None)
    if selected is None or not is_sqlite(selected):
        return fault
    earlier: dict[int, str | None] = {}
    writes = []
    for call in calls:
        write_name = call.name if call.kind is CallKind.WRITE else None
        if call.connection == selected.connection and write_name is not None:
            writes.append(write_name)
        elif call.proxy == selected.proxy and call.connection != selected.connection and call.id < selected.id:
            earlier.setdefault(call.connection, None if may_change_nothing(call) else write_name)
    if not writes:
        return fault
    transaction = {"request": request, "earlier": list(earlier.values()), "writes": writes, "hasRival": has_rival}
    return replace(fault, parameters={**fault.parameters, SELECTOR_PARAMETER: transaction})


def why_impossible(trial: Trial, sqlite_names: set[str]) -> Exemption | None:
    """Return why the SQLite databases with these names cannot get the faults of a trial, or None if they can."""
    for fault in (*trial.context, *trial.faults):
        if fault.proxy in sqlite_names:
            if trial.procedure is ProcedureName.CRASH:
                return _NO_CRASH
            if not _suits_sqlite(fault) or not trial.traits.works_with_sqlite:
                return NOT_FOR_FILE
            if selector_of_transaction(fault) is None:
                return Gap.COLD_CALL
    return None


def _suits_sqlite(fault: TrialFault) -> bool:
    name = fault.parameters.get("call", {}).get("name")
    return (fault.type == HOLD_FAULT and name is not None) or (fault.type == FAILURE_FAULT and name == COMMIT)
