"""The kinds of harm that a weakness can do, and the severity of each. This is the only place that rates them.

A built-in check names the harm that its trial has *shown*, and not what might follow from it. If a sound service could
have caused the same trace, there is no harm to name, and the check gives a note. Damage must also last to be high. So
a skipped number gets only a note (`history.sequences`), and so does what a later step repairs (`history.repairs`).
`docs/reference/scan.md` has the same list for users.
"""

from enum import StrEnum
from typing import Final

from raftchaos.proxy.results.calls import Call


class Severity(StrEnum):
    """How much harm a weakness does, from most to least. This module rates each kind of harm."""

    HIGH = "high"
    """A user's data is lost, doubled or contradictory, or the service or a worker stays down."""
    MEDIUM = "medium"
    """A fault does more harm than necessary, but no such damage was seen."""
    LOW = "low"
    """The data is sound, and the harm passes or cannot be avoided."""


DATA_LOST: Final = Severity.HIGH
"""A user's data is missing or overwritten, although it was confirmed."""
DATA_DOUBLED: Final = Severity.HIGH
"""A user's data is stored or changed twice. That includes what another service keeps, such as a charge."""
DATA_CONTRADICTORY: Final = Severity.HIGH
"""The parts of a user's data contradict each other, or the response that the user got."""
DATA_EXPOSED: Final = Severity.HIGH
"""A client that is normally refused access gets data."""
STAYS_DOWN: Final = Severity.HIGH
"""The service, a worker or a background task does not do its work again after the fault."""

SIDE_EFFECT_WRONG: Final = Severity.MEDIUM
"""The data is sound, but a mail, a job or a backup is left out, is repeated needlessly, or reports what never was."""
VALUE_REPLACED: Final = Severity.MEDIUM
"""A fault has replaced a value, and the user's flow fails. Nothing is missing, and the value may record the fault."""
WORK_UNEVEN: Final = Severity.MEDIUM
"""A request is blocked, or does only a part of its work twice or without protection. No data is shown to be wrong."""
MISLEADING_RESPONSE: Final = Severity.MEDIUM
"""The data is sound, but a response is outdated or empty, or has a wrong status."""
STAYS_DEGRADED: Final = Severity.MEDIUM
"""The service keeps working after the fault, but without some of its dependencies or resources."""
FAULT_AMPLIFIED: Final = Severity.MEDIUM
"""A fault makes more fail than necessary, or for longer."""

UNAVOIDABLE_DUPLICATE: Final = Severity.LOW
"""Delivery is at least once, as for a mail or a job after a lost reply, or from an outbox. Nothing is stored twice."""
RECORD_WRONG: Final = Severity.LOW
"""The data is sound, but a record about it is not, such as a history of changes or a count of views."""
UNUSED_ROW: Final = Severity.LOW
"""The data is sound, but an attempt that failed has left a row that nothing reads or refers to."""
PASSING_ERROR: Final = Severity.LOW
"""The data is sound, and the error ends by itself: with the next attempt, or with an outage that it need not share."""
SLOW: Final = Severity.LOW
"""The service takes more time or more calls than necessary."""


def of_unfounded(write: Call) -> Severity:
    """Rate a write that has taken effect, although its request has failed or has stored nothing."""
    return SIDE_EFFECT_WRONG if write.is_message else DATA_CONTRADICTORY
