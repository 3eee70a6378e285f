"""The names of the built-in checks that another module refers to.

The planning lies below the checks, and no check imports another, so a check and those that name it share a constant.
"""

from typing import Final

ACCEPTED_WORK_RESTART: Final = "accepted_work.restart"
BACKGROUND: Final = "background"
BACKGROUND_LONG_OUTAGE: Final = "background.long_outage"
CACHE: Final = "cache"
DUPLICATE_WRITE: Final = "duplicate_write"
EFFECT_WITHOUT_COMMIT: Final = "effect_without_commit"
LATE_COMMIT: Final = "late_commit"
LATE_WRITE: Final = "late_write"
PARTIAL_WRITE: Final = "partial_write"
RACE_CONDITION: Final = "race_condition"
RACE_CONDITION_PAIR: Final = "race_condition.pair"
RECOVERY: Final = "recovery"
REDELIVERY: Final = "redelivery"
SWALLOWED_ERROR: Final = "swallowed_error"
TRANSACTION_CONFLICT: Final = "transaction_conflict"
UNSAFE_RETRY: Final = "unsafe_retry"
UNSAFE_RETRY_CRASH: Final = "unsafe_retry.crash"
