"""Short forms of what a recorded call changes."""

from __future__ import annotations

from raftchaos.proxy.results.calls import Call, Change


def change_of(call: Call) -> Change:
    """Return the change of a call that must have one."""
    assert call.change is not None
    return call.change


def summary(call: Call) -> str | None:
    """Return a text such as `update stock count:decrement`, or None if the call has no change."""
    if call.change is None:
        return None
    assignments = (f"{each.column}:{each.kind}" for each in call.change.assignments)
    return " ".join([call.change.operation, call.change.table, *assignments])


def digests(call: Call) -> list[str]:
    """Return the digests of the values that a call assigns."""
    return [each.digest for each in change_of(call).assignments]
