"""The checks of a scan. Each module defines one, as `CHECK`. `CONTRIBUTING.md` describes how to add a check."""

from __future__ import annotations

from typing import Final

from raftchaos.core.scan.checks import (
    duplicate_write,
    isolation,
    latency_amplification,
    recovery,
    retry_storm,
    swallowed_error,
    timeout,
    wrong_status,
)

CHECKS: Final = (
    duplicate_write.CHECK,
    recovery.CHECK,
    swallowed_error.CHECK,
    timeout.CHECK,
    wrong_status.CHECK,
    retry_storm.CHECK,
    latency_amplification.CHECK,
    isolation.CHECK,
)
"""All checks. Within a stage, their trials run in this order, so the most valuable come first."""
