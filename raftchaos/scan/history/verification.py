"""The results of `--verify`, with which users check an invariant of their own data."""

from __future__ import annotations

from typing import Final

from raftchaos.common.records.record import Record
from raftchaos.scan.model.cases import GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind

NO_INVARIANT: Final = NotApplicable("no_invariant", "the scan has no `--verify`")
ALREADY_BROKEN: Final = NotTested(
    "already_broken",
    "`--verify` was already failing. Fix its finding, restore the data, and scan again",
    GapKind.UNTESTED,
)
_NOT_VERIFIED: Final = NotTested(
    "not_verified", "`--verify` timed out, was refused, or could not be run", GapKind.UNTESTED
)
_NO_VERDICT: Final = (OutcomeKind.NO_RESPONSE, OutcomeKind.NO_CONNECTION, OutcomeKind.EXCEPTION)


class Verification(Record, frozen=True):
    """The outcomes of the user's verification before and after a trial."""

    before: Outcome
    after: Outcome

    @property
    def gap(self) -> NotTested | None:
        """The reason why a failure cannot be charged to the trial, or None."""
        if self.after.is_rate_limited or self.after.kind in _NO_VERDICT:
            return _NOT_VERIFIED
        return None if self.before.is_good or self.after.is_good else ALREADY_BROKEN
