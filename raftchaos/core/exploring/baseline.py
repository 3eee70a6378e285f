"""What the requests of an endpoint do without faults, and with one."""

from __future__ import annotations

from statistics import median
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.core.exploring.table import Dealt
from raftchaos.core.tickets import Ended, Result

LOOK: Final = 12
"""Requests without faults that an endpoint gets first."""
SAMPLES: Final = 3
"""Requests that each fault gets alone, to measure what it multiplies."""
_WINDOW: Final = 200


class Baseline(Struct, array_like=True):
    """Measurements of one endpoint."""

    others: int = 0
    """Requests without a ticket."""
    others_failed: int = 0
    looked: int = 0
    """Requests with a ticket without faults."""
    calls: dict[str, int] = {}
    """That these made to each proxy."""
    users: dict[str, int] = {}
    """Those of them that made any."""
    failing: float = 0.0
    """The share of the latest of them that failed."""
    odd: float = 0.0
    """The share that looked like errors."""
    times: list[float] = []
    alone: dict[int, list[tuple[float, int]]] = {}
    """For each fault, of its latest requests alone: by how many ms they took longer, and the calls to its proxy."""
    untouched: dict[str, int] = {}
    """`users` after the first `LOOK`, when no fault could have changed the service yet."""
    forms: list[int] = []
    """Of the latest responses to them; 0 is a plain one."""

    def see_others(self, requests: int, failed: int) -> bool:
        """Count requests without a ticket; returns whether far more of them failed than usual."""
        self.others += requests
        self.others_failed += failed
        return failed >= 2 and failed > requests * (0.1 + 2 * self.others_failed / max(1, self.others))

    def compared(self, ended: Ended, *, control: bool) -> Ended:
        """A request as it is beside those without faults, of which it is one if `control`. What most of them get is
        right, also a redirect; a plain response looks wrong if none of them gets one."""
        if ended.result in (Result.FAILED, Result.LATE):
            return ended
        form = ended.form + (ended.result is Result.LOOKS_WRONG)
        if control:
            self.forms = [*self.forms[-31:], form]
        alike = self.forms.count(form)
        right = 2 * alike >= len(self.forms) or (alike and not form)
        return replace(ended, result=Result.SERVED if right else Result.LOOKS_WRONG)

    def see(self, dealt: Dealt, result: Result, took_ms: float) -> None:
        """Count a request with a ticket without faults."""
        self.looked += 1
        weight = 1 / min(self.looked, _WINDOW)
        self.failing += weight * ((result in (Result.FAILED, Result.LATE)) - self.failing)
        self.odd += weight * ((result is Result.LOOKS_WRONG) - self.odd)
        self.times = [*self.times[-14:], took_ms]
        for proxy, calls in dealt.calls.items():
            self.calls[proxy] = self.calls.get(proxy, 0) + calls
            self.users[proxy] = self.users.get(proxy, 0) + 1
        if self.looked == LOOK:
            self.untouched = dict(self.users)

    def see_alone(self, fault: int, extra_ms: float, calls: int) -> None:
        """Count a request that only this fault touched, beside those that lead to its proxy."""
        self.alone[fault] = [*self.alone.get(fault, [])[-4:], (round(extra_ms), calls)]

    @property
    def usual_ms(self) -> float:
        """How long a request takes."""
        return median(self.times) if self.times else 0.0

    def extra_ms(self, fault: int) -> float:
        """How much longer it takes with this fault; 0 if unknown."""
        return max(0.0, median(ms for ms, _ in self.alone[fault])) if fault in self.alone else 0.0

    @property
    def usually_odd(self) -> float:
        """`odd`, but too low at first: what is too high lets a set hold that should not."""
        return self.odd * self.looked / (self.looked + LOOK) if self.odd < 0.5 else 0.0

    @property
    def sick(self) -> bool:
        """Whether so many requests fail anyway that it gets no faults."""
        return self.failing >= 0.5

    @property
    def noisy(self) -> bool:
        """Whether so many fail anyway that no set can be proven to hold."""
        return self.failing >= 0.1 and self.failing * min(self.looked, _WINDOW) >= 5
