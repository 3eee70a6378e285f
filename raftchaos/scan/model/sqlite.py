"""The calls that stand for the transactions of SQLite, and the faults that those can get.

A writing transaction appears as one write for each table and operation that its rows show, followed by COMMIT. The
trace has no reads, and none of the statements that have changed nothing.
"""

from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallProtocol, ValueKind
from raftchaos.scan.model.trace import TrialFault

COMMIT: Final = "COMMIT"
EMPTY_TRANSACTION: Final = "write without a change"
"""The name of the call before the COMMIT of a transaction that has taken the write lock, but has changed no row."""
UNKNOWN_WRITE: Final = "write to unread rows"
"""The name of the write of a transaction that may only have changed rows which the scan does not read."""
HOLD_FAULT: Final = "latency"
"""The type of the fault that holds a transaction."""
FAILURE_FAULT: Final = "reset_peer"
"""The type by which checks ask for a commit to fail before it takes effect. SQLite then finds its disk full, once."""
SELECTOR_PARAMETER: Final = "transaction"
"""The parameter of a fault that has its `TransactionSelector`."""


class TransactionSelector(NamedTuple):
    """The position of a transaction among those that a request makes in one database."""

    request: str
    earlier: tuple[str | None, ...]
    """The first write of each earlier transaction, or None for one that changes rows only at times, or never."""
    writes: tuple[str, ...]
    """The names of its own writes."""
    has_rival: bool = False
    """Whether a second request is to run while it is held."""

    @property
    def can_keep_lock(self) -> bool:
        """Whether the transaction can be held with the write lock while a second request runs.

        That requires it to be the request's first, since the second request would block at an earlier transaction.
        """
        return self.has_rival and not self.earlier


def may_change_nothing(write: Call) -> bool:
    """Return whether an update in SQLite only sets times, so that the trace lacks it within the same second."""
    kinds = {value.kind for change in write.changes for value in change.assignments}
    return write.protocol is CallProtocol.SQLITE and bool(write.updated_columns) and kinds == {ValueKind.TIME}


def selector_of_transaction(fault: TrialFault) -> TransactionSelector | None:
    """Return the SQLite transaction that a fault is meant for, or None if it is not meant for one."""
    if SELECTOR_PARAMETER not in fault.parameters:
        return None
    fields = fault.parameters[SELECTOR_PARAMETER]
    return TransactionSelector(fields["request"], tuple(fields["earlier"]), tuple(fields["writes"]), fields["hasRival"])
