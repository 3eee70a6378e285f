"""A bounded cache for the data that a fault gathers in `resolve` and needs again in `inject`."""

from typing import Final

_MAX_ENTRIES: Final = 1_000


class TargetCache[T](dict[str, T]):
    """A dictionary keyed by target, such as `process:42`, that evicts its oldest entries when it is full.

    Eviction is needed because a target may be resolved but never injected, so nothing else would remove its entry.
    """

    def __setitem__(self, target: str, value: T) -> None:
        self.pop(target, None)
        super().__setitem__(target, value)
        while len(self) > _MAX_ENTRIES:
            del self[next(iter(self))]
