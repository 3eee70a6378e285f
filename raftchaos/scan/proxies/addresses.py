"""Collects the mail addresses that are new in each run of a flow, so that a mail to one of them can be recognized."""

from typing import Final, Protocol, runtime_checkable
from urllib.parse import unquote, unquote_plus

from raftchaos.proxy.calls.destinations import MAIL_ADDRESS

_MAX_ADDRESSES: Final = 100_000
"""The limit on recorded addresses, since a page may list all users. Further addresses count as fixed ones."""


class AddressLog:
    """The addresses in the requests of a flow and in their good responses. They never leave this process.

    The addresses that even the first run has are fixed, such as a support address on each page, or that of an
    administrator who logs in. Alerts may go to these, so only addresses that appear later are a run's *own*.
    """

    def __init__(self) -> None:
        self._seen: set[str] = set()
        self._new: list[str] = []

    def note(self, text: str, *, is_first_run: bool) -> None:
        """Add the addresses in a URL or a body, which may be percent-encoded."""
        if len(self._seen) >= _MAX_ADDRESSES or ("@" not in text and "%40" not in text):
            return
        spellings = {unquote(text), unquote_plus(text)} if "%40" in text else {text}
        addresses = {address.lower() for spelling in spellings for address in MAIL_ADDRESS.findall(spelling)}
        if not is_first_run:
            self._new += addresses - self._seen
        self._seen |= addresses

    def take_new(self) -> list[str]:
        """Return the own addresses that have been noted since the previous call."""
        addresses = self._new
        self._new = []
        return addresses


@runtime_checkable
class HasAddresses(Protocol):
    """A request or a flow whose content the scan can read."""

    addresses: AddressLog
