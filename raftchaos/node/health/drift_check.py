"""Drift detection: periodically compares the faults found on the machine with the undo journal.

The comparison finds two kinds of discrepancy, both of which are used only for metrics:

- A *mismatch* is a fault on which the machine and the journal disagree.
- An *orphan* is a fault that is active although it should not be. Either it has no journal record, or it belongs to a
  task and this node has no lease.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raftchaos.common import limits
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.monitoring.peer_health import DriftReport
from raftchaos.node.activity import Activity

_FULL_SCAN_INTERVAL_SECONDS: Final = 60.0
_RESTING_SCAN_INTERVAL_SECONDS: Final = 900.0
"""A resting peer injects nothing, so only a fault that another program or a user has set can appear."""

_FaultKey = tuple[str, str, str]
_KeysByFaultType = dict[str, set[_FaultKey]]


class DriftChecker:
    """Scans the machine for faults, and keeps the latest result.

    A full scan takes about 0.1 s of CPU time, so most scans cover only the fault types in use. A discrepancy is
    reported only after two consecutive scans have found it, because the machine and the journal differ briefly whenever
    a fault is injected or reverted.
    """

    def __init__(self, executor: FaultExecutor, has_lease: Callable[[], bool]) -> None:
        """Create the checker. `has_lease` returns whether this node holds a lease."""
        self._executor = executor
        self._has_lease = has_lease
        self._faults_by_type: dict[str, list[ObservedFault]] = {}
        self._mismatches: _KeysByFaultType = {}
        self._orphans: _KeysByFaultType = {}
        self.latest = DriftReport()
        """The result of the latest scan."""

    async def run(self, activity: Activity) -> None:
        """Scan periodically until cancelled."""
        seconds_since_full_scan = _FULL_SCAN_INTERVAL_SECONDS
        while True:
            types = self._types_in_use()
            if types is None or seconds_since_full_scan >= _FULL_SCAN_INTERVAL_SECONDS:
                # `effects=False` skips the counters of what each fault has done.
                self.record_scan(await self._executor.inventory(include_effects=False))
                seconds_since_full_scan = 0.0
            elif types | self._faults_by_type.keys():
                types |= self._faults_by_type.keys()
                self.record_scan(await self._executor.inventory(include_effects=False, types=types), types)
            if activity.is_resting and types is not None and not self._faults_by_type:
                has_woken = await activity.wait_until_awake(_RESTING_SCAN_INTERVAL_SECONDS)
                if not has_woken:
                    seconds_since_full_scan = _FULL_SCAN_INTERVAL_SECONDS
            else:
                await asyncio.sleep(limits.DRIFT_CHECK_INTERVAL)
                seconds_since_full_scan += limits.DRIFT_CHECK_INTERVAL

    def _types_in_use(self) -> frozenset[str] | None:
        """Return the fault types in use, or None if they are unknown.

        They are unknown if the journal has an unfinished run that this process did not start. Such a run was left
        behind before raftchaos restarted.
        """
        injections_by_run = [self._executor.injections(run) for run in self._executor.unfinished_runs()]
        if not all(injections_by_run):
            return None
        return frozenset(fault_type for injections in injections_by_run for fault_type, _ in injections)

    def record_scan(self, faults: tuple[ObservedFault, ...], types: frozenset[str] | None = None) -> None:
        """Record the faults found by a scan. `types` holds the scanned fault types, or is None for a full scan."""
        faults_by_type: dict[str, list[ObservedFault]] = {}
        for fault in faults:
            faults_by_type.setdefault(fault.fault, []).append(fault)
        has_lease = self._has_lease()
        confirmed_mismatches = set[_FaultKey]()
        confirmed_orphans = set[_FaultKey]()
        scanned_types = (self._faults_by_type.keys() | faults_by_type.keys()) if types is None else types
        for fault_type in scanned_types:
            current_mismatches = {
                (fault.run, fault.target, fault.drift_state)
                for fault in faults_by_type.get(fault_type, ())
                if not _matches_journal(fault)
            }
            current_orphans = {
                (fault.run, fault.target, fault_type)
                for fault in faults_by_type.get(fault_type, ())
                if _is_orphan(fault, has_lease)
            }
            confirmed_mismatches |= current_mismatches & self._mismatches.get(fault_type, set())
            confirmed_orphans |= current_orphans & self._orphans.get(fault_type, set())
            self._mismatches[fault_type] = current_mismatches
            self._orphans[fault_type] = current_orphans
        self._faults_by_type = faults_by_type
        self.latest = DriftReport(
            faults, tuple(sorted(mark for _, _, mark in confirmed_mismatches)), len(confirmed_orphans)
        )


def _matches_journal(fault: ObservedFault) -> bool:
    """Return whether a fault agrees with the journal.

    `drift_state` is empty if the machine and the journal agree that the fault is active. It is `DORMANT` if the fault
    is intermittent and currently switched off on purpose, and `CHANGING` while it is being switched.
    """
    return fault.drift_state in ("", ObservedFault.DORMANT, ObservedFault.CHANGING)


def _is_orphan(fault: ObservedFault, has_lease: bool) -> bool:
    """Return whether a fault is an orphan.

    `LEFT_OVER` marks a fault that is on the machine but not in the journal. `fault.journal` says whether the journal
    lists the fault.
    """
    is_active = fault.drift_state in ("", ObservedFault.LEFT_OVER)
    return is_active and (not fault.in_journal or (fault.origin == "task" and not has_lease))
