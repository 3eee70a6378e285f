"""The interface by which a scan looks into a target, to explain its findings."""

from collections.abc import Sequence
from typing import Protocol

from raftchaos.scan.evidence.stacks import Frame, Stack
from raftchaos.scan.results.finding_details import SourceLine


class Inspector(Protocol):
    """The output, the stacks and the source files of a target."""

    @property
    def command_words(self) -> frozenset[str]:
        """The names in the target's command, among which is the package of an installed application."""

    @property
    def can_locate(self) -> bool:
        """Whether the scan may look for source locations."""

    @property
    def has_reported_stacks(self) -> bool:
        """Whether any process of the target has shown that its runtime can report stacks."""

    def take_output(self) -> str:
        """Return the target's output since the previous call, or its beginning if it is long."""

    async def stacks(self) -> Sequence[Stack] | None:
        """Return the stacks of all processes, or None if the runtime reports none or a process has failed to."""

    def native_drivers(self) -> tuple[str, ...]:
        """Return the modules of the loaded drivers that have no frames in a stack."""

    async def end_snapshots(self) -> None:
        """Make the hooks in the target idle again."""

    def source_line(self, frame: Frame) -> SourceLine | None:
        """Return the code of a frame, which may contain secrets, or None if its file cannot be read."""
