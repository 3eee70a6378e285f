"""Locations in the repository that tests read."""

from pathlib import Path

REPOSITORY_ROOT = Path(__file__).parents[2]
CONSOLE_SOURCE = REPOSITORY_ROOT / "raftchaos" / "api" / "console" / "source"
