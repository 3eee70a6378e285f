"""The verdict of an experiment or a scan, and the exit code that stands for it."""

from enum import StrEnum


class Verdict(StrEnum):
    """The conclusion of an experiment or a scan about the service."""

    PASSED = "passed"
    """The service survived every fault, and recovered."""
    FAILED = "failed"
    """The service did not survive a fault, or did not recover."""
    INCONCLUSIVE = "inconclusive"
    """The evidence is insufficient: a fault had no effect, a step did not run, or the service was not observed."""
    OBSERVED = "observed"
    """Every fault had an effect, but the experiment did not check the health of the service."""


EXIT_CODES = {Verdict.PASSED: 0, Verdict.OBSERVED: 0, Verdict.FAILED: 1, Verdict.INCONCLUSIVE: 4}
