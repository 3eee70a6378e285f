"""The customers of the demo shop: a process that checks out at a constant rate until it is stopped.

This is an open-loop load. Each request starts on schedule, whether or not earlier ones have been answered, so a slow
shop receives as many requests as a fast one.
"""

import argparse
import asyncio
import sys
from typing import Final

from aiohttp import ClientError, ClientSession, ClientTimeout, TCPConnector

from raftchaos.common.network.http_client import http_session

_TIMEOUT_SECONDS: Final = 5.0


async def send_customers(url: str, requests_per_second: float) -> None:
    """Request `url` at a constant rate until cancelled."""
    loop = asyncio.get_running_loop()
    session = http_session(connector=TCPConnector(limit=0), timeout=ClientTimeout(total=_TIMEOUT_SECONDS))
    async with session, asyncio.TaskGroup() as checkouts:
        due_at = loop.time()
        while True:
            checkouts.create_task(_check_out(session, url))
            # After a stall of this process, skip the missed requests instead of sending them in a burst.
            due_at = max(due_at + 1 / requests_per_second, loop.time())
            await asyncio.sleep(due_at - loop.time())


async def _check_out(session: ClientSession, url: str) -> None:
    """Send one request. A failure is only logged, because the demo breaks and restarts the shop on purpose."""
    try:
        async with session.get(url) as response:
            await response.read()
    except (ClientError, TimeoutError) as error:
        print(f"checkout failed: {error!r}", file=sys.stderr)


def main() -> None:
    """Send requests as the command line specifies."""
    parser = argparse.ArgumentParser(prog="raftchaos.cli.demo.customers", description=__doc__.splitlines()[0])
    parser.add_argument("url", help="the checkout URL of the shop")
    parser.add_argument("--rate", type=float, required=True, help="requests per second")
    arguments = parser.parse_args()
    asyncio.run(send_customers(arguments.url, arguments.rate))


if __name__ == "__main__":
    main()
