"""The former names of document fields. They are not aliases: each is refused with an error that gives the new name."""

from typing import Final

RENAMED_FIELDS: Final = {
    "answer": "rejectWith",
    "belowMs": "maxLatencyMs",
    "breakerOpensWithinSeconds": "maxBreakerTripSeconds",
    "detectsWithinSeconds": "maxDetectionSeconds",
    "disarm": "disableSafeguards",
    "drainsWithinSeconds": "maxDrainSeconds",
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
"""The new name for each old one. An entry applies to every mapping that has a field with the new name."""
