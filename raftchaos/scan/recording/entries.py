"""The entries of a scan recording.

They are in the order of their occurrence, so the observations before a history are the knowledge of its time. None of
them is a judgment.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final, NamedTuple

from raftchaos.scan.history.deployments import (
    DeploymentHistory,
    ReadinessHistory,
    RestartHistory,
    StartHistory,
    StopHistory,
)
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.repairs import LaterSteps
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.settings import ScanSettings, WorkerSettings
from raftchaos.scan.planning import observations
from raftchaos.scan.results.scan_result import Dependency


@dataclass(frozen=True, kw_only=True)
class ScanOptions:
    """The options on which judgments depend. They are the first entry."""

    settings: ScanSettings
    worker_settings: WorkerSettings | None = None
    """The settings of a worker's scan, or None if the scan sends requests."""
    only_checks: tuple[str, ...] = ()
    skipped_checks: tuple[str, ...] = ()
    has_invariant: bool = False
    is_replay: bool = False


class Occasion(StrEnum):
    """The reason why checks judge a history."""

    TRIAL = "trial"
    """Its trial has run, or an earlier trial was the same experiment."""
    PRELIMINARY = "preliminary"
    """Its run has only prepared a trial, or did not count. It decides nothing, but may show a weakness."""
    NOTICED_LATER = "revision"
    """The history also has what came to light after its trial. Only the checks of the recovery judge it."""
    REPRODUCTION = "reproduction"
    """Its trial has run again after a successful control, in order to confirm a weakness."""


class Entry(NamedTuple):
    """A value that has one of the `ENTRY_TYPES`."""

    value: Any
    occasion: Occasion | None = None
    """Why the checks judge the value, or None if it is not there to be judged."""


ENTRY_TYPES: Final[dict[str, type]] = {
    "options": ScanOptions,
    "dependency": Dependency,
    "idle_traffic": observations.IdleTraffic,
    "normal_sends": observations.NormalSends,
    "cold_start": observations.ColdStart,
    "background_work": observations.BackgroundWork,
    "control_send": observations.ControlSend,
    "serial_copies": observations.SerialCopies,
    "serial_pair": observations.SerialPair,
    "dropped_requests": observations.DroppedRequests,
    "later_steps": LaterSteps,
    "request_history": History,
    "worker_history": WorkerTrialResult,
    "deployment_history": DeploymentHistory,
    "readiness_history": ReadinessHistory,
    "start_history": StartHistory,
    "restart_history": RestartHistory,
    "stop_history": StopHistory,
}
"""The types of values, by the names under which they are stored."""
