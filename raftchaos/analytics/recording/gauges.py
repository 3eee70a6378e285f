"""Assigns the rows of a ring's gauge arrays: first the fixed `GAUGES`, and then those of the file systems."""

from collections.abc import Collection, Sequence

from raftchaos.analytics.recording.buckets import GAUGES
from raftchaos.analytics.results.recorded_metrics import MAX_FILE_SYSTEM_METRICS, mountpoint_of
from raftchaos.common.errors import UsageError
from raftchaos.common.records.record import Record


class RecordedFileSystem(Record, frozen=True):
    """The blocks or the inodes of a file system, which have a row."""

    metric: str
    unmounted_at: float | None = None
    """When it was first missed, in seconds since the epoch, or None while it is mounted."""


class GaugeRows:
    """The gauges of a recording. An unmounted file system keeps its history until another one needs its row."""

    def __init__(self, file_systems: Sequence[RecordedFileSystem] = ()) -> None:
        if len(file_systems) > MAX_FILE_SYSTEM_METRICS:
            raise ValueError(f"found {len(file_systems)} metrics of disks, expected at most {MAX_FILE_SYSTEM_METRICS}")
        self.file_systems = list(file_systems)

    @property
    def names(self) -> list[str]:
        """The metric in each row."""
        return [*GAUGES, *(file_system.metric for file_system in self.file_systems)]

    @property
    def mounted(self) -> list[str]:
        """The metrics of the file systems that are mounted, sorted by name."""
        return sorted(file_system.metric for file_system in self.file_systems if file_system.unmounted_at is None)

    def set_mounted(self, measured: Collection[str], at: float) -> list[int]:
        """Note the metrics of the file systems mounted at the time `at`, and return the rows that have a new owner.

        A file system that does not answer needs only one of its metrics here to keep both.

        Raises:
            UsageError: There are more than `MAX_FILE_SYSTEM_METRICS`.
        """
        mountpoints = set(map(mountpoint_of, measured))
        metrics = {*measured, *(metric for metric in self.mounted if mountpoint_of(metric) in mountpoints)}
        if len(metrics) > MAX_FILE_SYSTEM_METRICS:
            raise UsageError(f"found {len(metrics)} metrics of disks, expected at most {MAX_FILE_SYSTEM_METRICS}")
        unmounted_at_by_index = {}
        for index, file_system in enumerate(self.file_systems):
            if file_system.metric not in metrics:
                unmounted_at_by_index[index] = at if file_system.unmounted_at is None else file_system.unmounted_at
            self.file_systems[index] = RecordedFileSystem(file_system.metric, unmounted_at_by_index.get(index))
        reusable = sorted(unmounted_at_by_index, key=lambda index: unmounted_at_by_index[index])
        reused_rows = []
        for metric in sorted(metrics.difference(self.names)):
            if len(self.file_systems) < MAX_FILE_SYSTEM_METRICS:
                self.file_systems.append(RecordedFileSystem(metric))
            else:
                index = reusable.pop(0)
                self.file_systems[index] = RecordedFileSystem(metric)
                reused_rows.append(len(GAUGES) + index)
        return reused_rows
