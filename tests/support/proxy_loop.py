"""Running coroutines in the kind of event loop that the proxy process uses."""

import asyncio
from collections.abc import Awaitable

from raftchaos.common.subprocesses.spawn import new_event_loop
from tests.support.waiting import finish_closing_after


def run_in_proxy_loop(coroutine: Awaitable[None]) -> None:
    """Run the coroutine in a new loop, and wait for connections that are still closing."""
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(finish_closing_after(coroutine))
