"""A broken service in the state of fake peers."""

from msgspec.structs import replace

from raftchaos.cluster.state.problems import ServiceHealth
from tests.support.core.state_machine_driver import finish_command
from tests.support.fakes.fake_peer import Document, ServedPeers, TaskDriver


async def leave_broken(served: ServedPeers, document: Document, service: str) -> None:
    """Run the task `breaks`, which leaves a service broken."""
    await served.client.submit(document, task_id="breaks")
    driver = TaskDriver(served.log, "breaks")
    driver.plan("node-2")
    driver.start("node-2")
    driver.end("node-2")
    command = finish_command(served.log.newest_state(), "breaks")
    served.log.append(replace(command, health=ServiceHealth(broken=(service,))))
