"""The end of a graceful shutdown, which services and workers share."""

from typing import Final

from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.targets.base import Lifecycle

_POLL_SECONDS: Final = 0.05


async def finish_shutdown(target: Lifecycle, tracer: Tracer, seconds: float) -> bool:
    """Wait for a target that has got its stop signal, and then kill what is left. Return whether it ended in time."""
    deadline = now() + seconds
    while not (has_ended := await target.has_ended()) and now() < deadline:
        await tracer.watch(_POLL_SECONDS)
    await target.kill()
    return has_ended
