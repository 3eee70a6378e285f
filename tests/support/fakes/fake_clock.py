"""A clock that only advances when a test sets it."""


class FakeClock:
    """A clock whose wall time and boot time are both `now`."""

    def __init__(self, now: float = 1000.0) -> None:
        self.now = now

    def boot(self) -> float:
        return self.now

    def wall(self) -> float:
        return self.now
