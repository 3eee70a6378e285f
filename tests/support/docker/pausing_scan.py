"""Pauses the copy of the service `shop` as a scan does, prints the ID of that container, and then freezes."""

import asyncio
import os
import signal

from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.capture.compose.project import Project
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.proxies.local import running_proxies
from raftchaos.scan.proxies.session import ScanEnded
from raftchaos.scan.targets.compose_service import ComposeService


async def main() -> None:
    options = ComposeOptions(service="shop")
    project = await Project.load(options)
    async with running_proxies() as proxies, ComposeService(proxies, project, ScanPlan(compose=options), print) as shop:
        await shop.start()
        try:
            async with shop.frozen():
                print("paused", shop.capture.copy.settings.id, flush=True)
                os.kill(os.getpid(), signal.SIGSTOP)
        except ScanEnded as error:
            print(error, flush=True)


if __name__ == "__main__":
    asyncio.run(main())
