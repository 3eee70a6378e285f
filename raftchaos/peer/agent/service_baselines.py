"""Passes the baseline of a `service` probe on to the task that follows at once, which then need not wait for its own.

The node keeps these records, and not the leader, so that a new leader gets them again with all other samples. The judge
uses them only after the new task's own records have shown that the service still behaves in the same way.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.faults.observation.instances import Observation
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, ServiceActivity

MAX_PAUSE_MS: Final = 20_000
"""The longest time between the records of two tasks. It suffices for `run` to submit the next experiment."""


class WatchingProbe(NamedTuple):
    """A `service` probe of an unfinished task."""

    key: str
    """The task's ID and the probe's index."""
    observation: Observation
    has_task_started: bool
    """Whether the leader has accepted the baseline, so that later records may show faults."""


@dataclass(slots=True)
class _Baseline:
    probe: WatchingProbe
    records: deque[ServiceActivity]
    last_record_ms: int


class ServiceBaselines:
    """The latest records that this node has made of each instance before the faults of a task."""

    def __init__(self) -> None:
        self._baselines: dict[tuple[str, str], _Baseline] = {}
        """The baselines by the key of the probe and the name of the instance."""
        self._running_keys: Collection[str] = ()

    def set_running_probes(self, keys: Collection[str], now_ms: int) -> None:
        """Store the keys of the probes that run, and forget the baselines that no task can use any more."""
        self._running_keys = keys
        self._baselines = {
            key: baseline
            for key, baseline in self._baselines.items()
            if baseline.probe.key in keys or _can_be_passed_on(baseline, now_ms)
        }

    def add(self, probe: WatchingProbe, record: ServiceActivity, now_ms: int) -> tuple[ServiceActivity, ...]:
        """Take a new record. If it is a probe's first of that instance, return the records to put before it."""
        baseline = self._baselines.get((probe.key, record.instance))
        earlier_records: tuple[ServiceActivity, ...] = ()
        if baseline is None:
            if not probe.has_task_started:
                earlier_records = self._take_earlier_records(probe.observation, record.instance, now_ms)
            baseline = _Baseline(probe, deque(earlier_records, maxlen=MAX_BASELINE_SECONDS), now_ms)
            self._baselines[probe.key, record.instance] = baseline
        baseline.probe = probe
        baseline.last_record_ms = now_ms
        if not probe.has_task_started:
            baseline.records.append(replace(record, is_from_earlier_task=True))
        return earlier_records

    def _take_earlier_records(
        self, observation: Observation, instance: str, now_ms: int
    ) -> tuple[ServiceActivity, ...]:
        for (key, name), baseline in self._baselines.items():
            is_same_instance = name == instance and _watch_the_same(baseline.probe.observation, observation)
            if is_same_instance and key not in self._running_keys and _can_be_passed_on(baseline, now_ms):
                return tuple(self._baselines.pop((key, name)).records)
        return ()


def _can_be_passed_on(baseline: _Baseline, now_ms: int) -> bool:
    return baseline.probe.has_task_started and 0 <= now_ms - baseline.last_record_ms <= MAX_PAUSE_MS


def _watch_the_same(first: Observation, second: Observation) -> bool:
    is_same_place = (first.kubernetes_namespace, first.pods) == (second.kubernetes_namespace, second.pods)
    return is_same_place and first.selection == second.selection
