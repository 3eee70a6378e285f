"""Finds the services that use a dependency of the captured ones, but are not captured themselves.

A service uses a dependency if its `depends_on` names it, or if the dependency has a connection from it. A variable
with the dependency's name is no evidence, because all services of a project often share one file of variables.
"""

from collections.abc import Collection
from typing import Final

from raftchaos.capture.addresses import decode_proc_address
from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.project import Project
from raftchaos.capture.compose.sidecar_client import sidecar_image
from raftchaos.capture.untouched import LeftOutService

_PRINT_TCP_TABLES: Final = "import glob; [print(open(table).read()) for table in glob.glob('/proc/net/tcp*')]"


async def find_left_out_services(
    project: Project, addresses: Collection[str], replacement: str
) -> tuple[LeftOutService, ...]:
    """Return the running services that use a dependency, and are neither captured nor one. Raises `DockerFailed`.

    Args:
        addresses: The dependencies, such as `db:5432`.
        replacement: The project of the sidecars. The watchdog removes its containers.
    """
    running = [container for container in await project.containers() if container.state.running]
    dependencies = {address.rpartition(":")[0] for address in addresses}
    candidates = [entry for entry in running if entry.service not in {*dependencies, *project.options.services}]
    if not candidates:
        return ()
    used: dict[str, set[str]] = {candidate.service: set() for candidate in candidates}
    for server in (container for container in running if container.service in dependencies):
        connections = await _read_connections(project, server, replacement)
        clients = {host for port, host in connections if f"{server.service}:{port}" in addresses}
        for candidate in candidates:
            declared = project.services.get(candidate.service, {}).get("depends_on", ())
            if server.service in declared or not clients.isdisjoint(candidate.addresses):
                used[candidate.service].add(server.service)
    return tuple(
        LeftOutService(name, tuple(sorted(servers)), is_container=True) for name, servers in used.items() if servers
    )


async def _read_connections(project: Project, server: Container, replacement: str) -> set[tuple[int, str]]:
    """Return the local port and the remote IP address of each socket of a container, whose image may lack tools."""
    labels = project.replacement_labels(replacement)
    options = ("--rm", f"--network=container:{server.id}", "--cap-drop=ALL", "--entrypoint=python3", *labels)
    tables = await project.engine.docker.run("run", *options, sidecar_image(), "-c", _PRINT_TCP_TABLES)
    rows = (line.split() for line in tables.decode().splitlines())
    sockets = (map(decode_proc_address, row[1:3]) for row in rows if row and row[0].endswith(":"))
    return {(local_port, remote_host) for (_, local_port), (remote_host, _) in sockets}
