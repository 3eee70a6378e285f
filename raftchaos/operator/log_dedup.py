"""Deduplicates the log messages of errors that recur in a retry loop."""

import logging
from collections.abc import Container

log = logging.getLogger(__name__)


class DeduplicatingErrorLog:
    """Logs an error only when it first appears, changes or is resolved. Repeated reports are not logged."""

    def __init__(self) -> None:
        self._current_errors: dict[str, str] = {}

    def report(self, subject: str, message: str) -> bool:
        """Record the current error of a subject, and return whether the error is new.

        `subject` is any key that identifies what has failed, such as a resource's UID. An empty message clears the
        subject's error.
        """
        previous_message = self._current_errors.pop(subject, "")
        if not message:
            if previous_message:
                log.info("resolved: %s", previous_message)
            return False
        self._current_errors[subject] = message
        if message == previous_message:
            return False
        log.warning("%s", message)
        return True

    def retain_only(self, subjects: Container[str]) -> None:
        """Forget the errors of all subjects that are not in `subjects`, without logging them as resolved."""
        self._current_errors = {
            subject: message for subject, message in self._current_errors.items() if subject in subjects
        }
