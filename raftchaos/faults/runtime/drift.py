"""Drift detection: compares the undo journal with the faults that are really active.

The undo journal has an open record for each run whose faults should be active. The faults that really are active are
read back from the kernel, the processes and the proxies. Each record then *claims* the observed faults that belong to
it. An observed fault that no record claims is *left over*. A fault that is recorded but not observed is *missing*.
Reading back takes time, so neither applies to a fault that was being injected or reverted meanwhile; such a fault is
*changing*.

An injection's key, `<run>#<index>`, identifies the fault within the run.
"""

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Refused
from raftchaos.faults.base import Fault
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.runtime.error_guard import wrap_unexpected_errors
from raftchaos.faults.runtime.injection import Injection

log = logging.getLogger(__name__)

ObservedInjections = list[tuple[str, str]] | None
"""The key and target of each active injection of a fault type, or None if they are unknown."""

UNKNOWN_TYPE: Final = "?"
"""The fault type that is reported for an open record if its faults are neither known nor observed."""


async def take_inventory(
    faults: Mapping[str, Fault],
    injections_by_run: Mapping[str, Sequence[Injection]],
    records: Iterable[UndoRecord],
    include_effects: bool = True,
    types: frozenset[str] | None = None,
) -> tuple[ObservedFault, ...]:
    """Return every fault that is active or should be, sorted by run, type and target.

    Args:
        faults: The implementation of each fault type, by the type's name.
        injections_by_run: The injections that the current process has started.
        records: The open records of the undo journal.
        include_effects: Whether to include each injection's *effect*, the counters that record what it did.
        types: The fault types to read back, or None for all.
    """
    fault_types = sorted(faults if types is None else types & faults.keys())
    earlier_injections = [injection for injections in injections_by_run.values() for injection in injections]
    changes_ended_before = {_identity(injection): injection.changes_ended for injection in earlier_injections}
    observations = await asyncio.gather(*(_observe(faults[fault_type]) for fault_type in fault_types))
    observed_by_type = dict(zip(fault_types, observations, strict=True))
    unclaimed = {
        (fault_type, key, target) for fault_type, active in observed_by_type.items() for key, target in active or ()
    }
    records = list(records)
    injections_to_count = (
        [injection for record in records for injection in injections_by_run.get(record.run, ())]
        if include_effects
        else []
    )
    current_effects = await asyncio.gather(*map(_current_effect, injections_to_count))
    effect_by_id = dict(zip(map(id, injections_to_count), current_effects, strict=True))
    changing = {
        _identity(injection)
        for injection in chain(earlier_injections, *injections_by_run.values())
        if injection.changes_begun > changes_ended_before.get(_identity(injection), 0)
    }
    # The fourth argument of each `ObservedFault` below says whether the undo journal lists the fault.
    inventory: list[ObservedFault] = []
    for record in records:
        injections = injections_by_run.get(record.run, ())
        for injection in injections:
            identity = _identity(injection)
            status = _drift_status(
                injection, identity in unclaimed, is_readable=observed_by_type.get(injection.fault.type) is not None
            )
            if identity in changing and status in (ObservedFault.MISSING, ObservedFault.LEFT_OVER):
                status = ObservedFault.CHANGING
            unclaimed.discard(identity)
            inventory.append(
                ObservedFault(
                    run=record.run,
                    fault=injection.fault.type,
                    target=injection.target,
                    in_journal=True,
                    drift_state=status,
                    effect=effect_by_id.get(id(injection), {}),
                )
            )
        if not injections:
            inventory += _claim_for_foreign_record(record, unclaimed)
    inventory += [
        ObservedFault(
            run=run_of_key(key), fault=fault_type, target=target, in_journal=False, drift_state=ObservedFault.LEFT_OVER
        )
        for fault_type, key, target in unclaimed - changing
    ]
    return tuple(sorted(inventory, key=lambda entry: (entry.run, entry.fault, entry.target)))


def run_of_key(key: str) -> str:
    """Return the run to which a key belongs, or the key itself if it does not have the form `<run>#<index>`."""
    return key.partition("#")[0]


def _identity(injection: Injection) -> tuple[str, str, str]:
    return injection.fault.type, injection.key, injection.target


def _claim_for_foreign_record(record: UndoRecord, unclaimed: set[tuple[str, str, str]]) -> list[ObservedFault]:
    """Claim the observed faults of a record that another process wrote, and return their inventory entries.

    The claimed faults are removed from `unclaimed`. If there are none, the result is one entry with the status
    `MISSING`.
    """
    claimed = sorted(
        (fault_type, key, target) for fault_type, key, target in unclaimed if run_of_key(key) == record.run
    )
    unclaimed.difference_update(claimed)
    if not claimed:
        return [
            ObservedFault(
                run=record.run, fault=UNKNOWN_TYPE, target="", in_journal=True, drift_state=ObservedFault.MISSING
            )
        ]
    return [
        ObservedFault(run=record.run, fault=fault_type, target=target, in_journal=True, drift_state="")
        for fault_type, _, target in claimed
    ]


def _drift_status(injection: Injection, is_observed: bool, *, is_readable: bool) -> str:
    """Compare the expected state of an injection with the observed one, and return its status.

    The status is "" if the injection is active as expected, and `DORMANT` if it is inactive as expected, as a periodic
    fault is between its active periods.
    """
    if not is_readable:
        return ObservedFault.UNREADABLE
    if injection.maybe_active == is_observed:
        return "" if injection.maybe_active else ObservedFault.DORMANT
    return ObservedFault.LEFT_OVER if is_observed else ObservedFault.MISSING


async def _observe(fault: Fault) -> ObservedInjections:
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, fault.type):
                return await fault.observe()
    except (RaftchaosError, TimeoutError) as error:
        log.warning(
            "could not read back where the fault %s is active: %s", fault.type, str(error) or "it took too long"
        )
        return None


async def _current_effect(injection: Injection) -> dict[str, int]:
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            return await injection.current_effect()
    except RaftchaosError, TimeoutError:
        return dict(injection.past_effect)
