"""Deduplicates the log messages of errors that recur in a retry loop."""

from __future__ import annotations

import logging
from collections.abc import Container

log = logging.getLogger(__name__)


class Troubles:
    """Logs an error when it appears, changes or is resolved, however often it is reported in between."""

    def __init__(self) -> None:
        self._told: dict[str, str] = {}

    def tell(self, subject: str, message: str) -> bool:
        """Record the current error of a subject, and return whether it is new. An empty message clears the error."""
        previous_message = self._told.pop(subject, "")
        if not message:
            if previous_message:
                log.info("solved: %s", previous_message)
            return False
        self._told[subject] = message
        if message == previous_message:
            return False
        log.warning("%s", message)
        return True

    def keep(self, subjects: Container[str]) -> None:
        """Forget the errors of all other subjects, without logging them as resolved."""
        self._told = {subject: message for subject, message in self._told.items() if subject in subjects}
