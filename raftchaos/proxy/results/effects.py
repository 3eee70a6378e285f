"""The names of the targets and effect counters that are also read outside a fault's own code."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

PROXY_TARGET_PREFIX = "proxy:"
"""The prefix of a target that is a proxy, as in `proxy:payments`."""
AFFECTED_COUNTER: Final = "affected"
"""The counter of the requests, processes or resources that a fault affected. Zero means the fault had no effect."""
AWAY_MS_COUNTER: Final = "away_ms"
"""The time for which a one-shot fault made its target unavailable, or the longest such time among several targets."""
STILL_DOWN_COUNTER: Final = "still_down"
"""1 if a restarted dependency did not accept connections yet when its step ended."""
EXIT_CODE_COUNTER: Final = "exit_code"
"""The exit code of the command that was to restart a dependency, if the command has failed."""
NOT_READY_MS_COUNTER: Final = "not_ready_ms"
"""The total time for which a run's pods were not ready. It is stored in the `Effect` of the run's first fault."""
ROOM_LEFT_COUNTER: Final = "room_left"
"""The number of disks that should have been full, but had room for writes for more than a moment."""
REDIRECT_TARGET_PREFIX: Final = "redirect:"
"""The prefix of a redirect's target, which the name of its proxy follows."""

RESTARTS_COUNTER: Final = "restarts"
"""The number of container restarts in a run's pods. It is stored in the `Effect` of the run's first fault."""


class WorkloadTrait(StrEnum):
    """A fact about a workload whose pods are replaced. Each value is the name of a counter that is 1 if it holds."""

    ONE_REPLICA = "one_replica"
    """The only pod stops before its replacement starts."""
    STOPS_FIRST = "stops_first"
    """The strategy of a Deployment lets all old pods stop before a new one is ready."""
    CLAIM = "has_claim"
    """The pods have a PersistentVolumeClaim."""
    NO_PRE_STOP = "no_pre_stop"
    NO_READINESS_PROBE = "no_readiness_probe"


def proxies_among(targets: Iterable[str]) -> list[str]:
    """Return the names of the proxies among the targets of a step's run, or of a redirect's."""
    prefixes = (PROXY_TARGET_PREFIX, REDIRECT_TARGET_PREFIX)
    return [target.partition(":")[2] for target in targets if target.startswith(prefixes)]
