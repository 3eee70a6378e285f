"""The faults that are found on a machine, compared with its undo journal."""

from typing import ClassVar, Final

from msgspec import field
from msgspec.structs import force_setattr

from raftchaos.common.schema.api_body import ApiObject

TOXIPROXY_RUN_PREFIX: Final = "toxiproxy:"
"""The prefix of run IDs for faults that were set through the toxiproxy API. Task IDs never contain a colon."""


class ObservedFault(ApiObject, frozen=True):
    """A fault as it was observed on a peer's machine, compared with the undo journal."""

    DORMANT: ClassVar[str] = "dormant"
    """The fault pulses or repeats, and is currently off."""
    CHANGING: ClassVar[str] = "changing"
    """The fault was being injected or reverted while the peer looked for it."""
    MISSING: ClassVar[str] = "missing"
    """The undo journal lists the fault as active, but it was not found."""
    LEFT_OVER: ClassVar[str] = "leftOver"
    """The fault was found, but the undo journal does not list it."""
    UNREADABLE: ClassVar[str] = "unreadable"
    """The peer cannot determine whether the fault is present."""

    run: str
    """The ID of the fault's run, or another identifier if it belongs to no run."""
    fault: str
    target: str
    in_journal: bool
    """Whether the undo journal lists the fault."""
    drift_state: str
    """The state of the fault: `dormant`, `changing`, `missing`, `leftOver` or `unreadable`.

    It is empty if the machine and the journal agree that the fault is active.
    """
    effect: dict[str, int] = field(default_factory=dict)
    """The counters of what the fault has done so far."""
    origin: str = ""
    """The source of the fault, derived from `run`: `task`, or `toxiproxy` for the toxiproxy API."""

    def __post_init__(self) -> None:
        force_setattr(self, "origin", "toxiproxy" if self.run.startswith(TOXIPROXY_RUN_PREFIX) else "task")
