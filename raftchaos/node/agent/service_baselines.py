"""Passes the baseline of a `service` probe on to the next task of the same run, which need not wait for its own.

The node keeps these records, and not the leader, so that a new leader gets them again with all other samples. The judge
uses them only after the new task's own records have shown that the service still behaves in the same way.
"""

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.faults.observation.instances import Observation
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS, ServiceActivity

MAX_PAUSE_MS: Final = 30 * 60_000
"""The longest time between the records of two tasks. The experiments on other dependencies may lie between them."""
_MAX_KEPT_BASELINES: Final = 64
"""The most baselines of finished tasks. That of a very busy instance takes nearly a megabyte."""


class WatchingProbe(NamedTuple):
    """A `service` probe of an unfinished task."""

    key: str
    """The task's ID and the probe's index."""
    observation: Observation
    run_started_ms: int | None
    """The start of the `raftchaos run` that has submitted the task as a cell of its table, or None if there is none."""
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
        finished = [key for key, baseline in self._baselines.items() if baseline.probe.key not in keys]
        usable = [key for key in finished if _can_be_passed_on(self._baselines[key], now_ms)]
        for key in set(finished).difference(usable[-_MAX_KEPT_BASELINES:]):
            del self._baselines[key]

    def add(self, probe: WatchingProbe, record: ServiceActivity, now_ms: int) -> tuple[ServiceActivity, ...]:
        """Take a new record. If it is a probe's first of that instance, return the records to put before it."""
        baseline = self._baselines.get((probe.key, record.instance))
        earlier_records: tuple[ServiceActivity, ...] = ()
        if baseline is None:
            if not probe.has_task_started:
                earlier_records = self._take_earlier_records(probe, record.instance, now_ms)
            baseline = _Baseline(probe, deque(earlier_records, maxlen=MAX_BASELINE_SECONDS), now_ms)
            self._baselines[probe.key, record.instance] = baseline
        baseline.probe = probe
        baseline.last_record_ms = now_ms
        if not probe.has_task_started:
            baseline.records.append(replace(record, is_from_earlier_task=True))
        return earlier_records

    def _take_earlier_records(self, probe: WatchingProbe, instance: str, now_ms: int) -> tuple[ServiceActivity, ...]:
        for (key, name), baseline in self._baselines.items():
            is_continued = name == instance and _continues(probe, baseline.probe)
            if is_continued and key not in self._running_keys and _can_be_passed_on(baseline, now_ms):
                return tuple(self._baselines.pop((key, name)).records)
        return ()


def _can_be_passed_on(baseline: _Baseline, now_ms: int) -> bool:
    is_recent = 0 <= now_ms - baseline.last_record_ms <= MAX_PAUSE_MS
    return is_recent and baseline.probe.has_task_started and baseline.probe.run_started_ms is not None


def _continues(probe: WatchingProbe, earlier: WatchingProbe) -> bool:
    """Return whether two probes of one run watch the same link. Between two runs, the service may have been changed."""
    new = probe.observation
    old = earlier.observation
    is_same_place = (new.kubernetes_namespace, new.pods, new.watcher) == (
        old.kubernetes_namespace,
        old.pods,
        old.watcher,
    )
    return probe.run_started_ms == earlier.run_started_ms and is_same_place and new.selection == old.selection
