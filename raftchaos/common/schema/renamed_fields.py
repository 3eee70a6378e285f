"""The former names of document fields. They are not aliases: each is refused with an error that gives the new name."""

from collections.abc import Collection
from typing import Final

RENAMED_FIELD: Final = "a field that was renamed"
"""What an error says it has found."""

_NEW_NAMES: Final = {
    "answer": "rejectWith",
    "belowMs": "maxLatencyMs",
    "breakerOpensWithinSeconds": "maxBreakerTripSeconds",
    "calls": "externalHost",
    "detectsWithinSeconds": "maxDetectionSeconds",
    "disarm": "disableSafeguards",
    "errorShareBelow": "maxErrorRate",
    "errorsInRow": "consecutiveErrors",
    "forShare": "quantile",
    "hiccupSeconds": "maxOutageSeconds",
    "holdsForShare": "minSuccessRate",
    "leave": "leaveFree",
    "ledger": "audit",
    "nameFault": "addFaultHeader",
    "notReadyAtMost": "maxNotReady",
    "passesInRow": "consecutivePasses",
    "readyAtLeast": "minReady",
    "recoverWithinSeconds": "recoveryTimeoutSeconds",
    "recoversWithinSeconds": "maxRecoverySeconds",
    "requestsPerSecondAbove": "minRequestsPerSecond",
    "restartsAtMost": "maxRestarts",
    "retryAmplificationBelow": "maxRetryAmplification",
    "search": "bisect",
    "unexpectedAnomaliesAtMost": "maxUnexpectedAnomalies",
}


def former_names(valid_keys: Collection[str]) -> dict[str, str]:
    """Return the names that any of the valid fields once had, each mapped to the new name."""
    return {old: new for old, new in _NEW_NAMES.items() if new in valid_keys and old not in valid_keys}


def replacement_of(key: str, valid_keys: Collection[str]) -> str | None:
    """Return the new name of an unknown field, or None unless one of the valid fields once had that name."""
    new_name = _NEW_NAMES.get(key)
    return new_name if new_name in valid_keys else None
