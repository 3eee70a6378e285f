"""Which clients refuse the certificate of a proxy, as those do that pin the service's own. Pure."""

from __future__ import annotations

from typing import Final, TypeVar

from raftchaos import limits

Caller = tuple[str, int]
"""As much as a proxy knows of a program before it shows its certificate: its address, and `Hello.shape`."""

_FORGIVEN: Final = 2
"""Refusals in a row that change nothing for a caller that has trusted: they may be those of another program with the
same TLS library."""

T = TypeVar("T")


class Pinned:
    """Remembers the last `limits.PROXY_CALLERS` callers of each kind. Times are seconds of any clock."""

    def __init__(self) -> None:
        self._forgiven: dict[Caller, int] = {}
        self._until: dict[Caller, float] = {}

    def trusted(self, caller: Caller) -> None:
        """It has accepted the certificate."""
        _keep(self._forgiven, caller, _FORGIVEN)

    def refused(self, caller: Caller, now: float) -> bool:
        """It has refused the certificate. Returns whether its connections pass from now on."""
        if left := self._forgiven.get(caller):
            self._forgiven[caller] = left - 1
        else:
            _keep(self._until, caller, now + limits.PROXY_PINNED)
        return not left

    def passes(self, caller: Caller, now: float, faulty: bool) -> bool:
        """Whether its connection is passed on unread. It is not tried again while the proxy is `faulty`: the call that
        fails would be taken for the work of the fault."""
        if not faulty and now >= self._until.get(caller, now):
            self._until.pop(caller, None)
        return caller in self._until


def _keep(known: dict[Caller, T], caller: Caller, value: T) -> None:
    known.pop(caller, None)
    known[caller] = value
    if len(known) > limits.PROXY_CALLERS:
        del known[next(iter(known))]
