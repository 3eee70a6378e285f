"""`raftchaos doctor`: diagnose what does not work on this machine, and suggest fixes.

The command checks whether a peer can run here, and whether the peers given in `--peer` respond.
"""

import asyncio
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from raftchaos.capture.compose.options import ComposeOptions, has_compose_file
from raftchaos.cli.compose_options import parse_compose_options, with_compose_options
from raftchaos.cli.options import client_options
from raftchaos.cli.peers.connection import select_cluster
from raftchaos.cli.views.output import colorize, escape, show, table
from raftchaos.client.contexts import KUBERNETES_PEER, require_addresses
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, Unreachable
from raftchaos.common.identity.unix_socket import find_socket, local_peers
from raftchaos.common.network.address import HTTP_PREFIX, is_peer_named
from raftchaos.node.config import peer_settings, read_config
lazy from raftchaos.capture.compose.project import Project
lazy from raftchaos.capture.compose.session import running_originals
lazy from raftchaos.capture.compose.sidecar_client import check_sidecar, sidecar_image
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.peer.local.preflight import PreflightCheck, check_disk, check_machine

_PEER_TIMEOUT_SECONDS: Final = 2.0
_MAX_PROBLEMS: Final = 3
_AFFECTED_WITHOUT_PEER: Final = ("commands that contact it",)
"""The text for the column "does not work" when a peer cannot be called. In this text, "it" is the peer."""


@click.command("doctor")
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Config file of the peer to check for; default: the default settings.",
)
@with_compose_options
@client_options
def command(config: Path | None, compose: str, compose_options: str, docker_host: str, peers: str, output: str) -> int:
    """Check whether a peer can run on this machine, and show what does not work and how to fix it. Changes nothing.

    The checks run as the current user; root can inject more faults. The exit code is 0 if a peer can run here and the
    peers named by --peer respond, even if some faults do not work. It is 5 if a check failed.

    \b
    Examples:
      raftchaos doctor
      raftchaos doctor --config chaos/peer.yaml
      raftchaos doctor --compose shop
    """
    service = parse_compose_options(compose, compose_options, docker_host)
    config_values = read_config(config) if config is not None else {}
    try:
        settings = peer_settings({}, config_values, config)
        disk_check = check_disk(settings.data_dir)
        data_dir_exists = os.path.isdir(settings.data_dir)
    except HostEnvironmentError as error:  # The user has no home directory, as in many containers.
        settings = peer_settings({"data-dir": "."}, config_values)
        disk_check = PreflightCheck("data directory", "failed", error.message, ("peers",), str(error.hint))
        data_dir_exists = False
    peers_given = is_peer_named(peers)
    start_command = (
        "raftchaos peer" if peers_given or config is None else f"raftchaos peer --config {shlex.quote(str(config))}"
    )
    scheme = HTTP_PREFIX if settings.insecure or peers.startswith(HTTP_PREFIX) else ""
    running_addresses = [peer.address for peer in local_peers()] if config is None else []
    addresses = running_addresses or [settings.listen]
    if peers_given:
        addresses = [peers] if peers == KUBERNETES_PEER else require_addresses(peers)
    peer_addresses = [scheme + address for address in addresses]
    peer_checks = asyncio.run(_check_peers(peer_addresses, peers_given, start_command))
    peer_is_running = find_socket(settings.listen) is not None
    # Skip the disk check if a peer is running but the default data directory does not exist. Such a peer, for example
    # in a pod, was started with another data directory.
    uses_other_data_dir = peer_is_running and not data_dir_exists and config is None
    checks = [] if uses_other_data_dir else [disk_check]
    checks += check_machine(settings, running=peer_is_running)
    checks += peer_checks
    if service is not None or has_compose_file():
        checks.append(asyncio.run(_check_compose(service or ComposeOptions())))
    rows = table("check", "", "found", "does not work", "how to fix it", no_wrap=["check", ""])
    for check in checks:
        if check.state != "ok":
            rows.add_row(
                check.name,
                colorize(check.state),
                escape(check.observed),
                ", ".join(check.unavailable_features),
                escape(check.fix),
            )
    passed_names = ", ".join(check.name for check in checks if check.state == "ok")
    any_failed = any(check.state == "failed" for check in checks)
    data = {"usable": not any_failed, "checks": checks}
    show(output, data, f"ok: {escape(passed_names)}", rows)
    return HostEnvironmentError.spec.exit_code if any_failed else 0


async def _check_compose(options: ComposeOptions) -> PreflightCheck:
    """Make the checks that precede a scan with `--compose`. A problem is a failure only if a service is named."""
    name = "Docker Compose"
    try:
        project = await Project.load(options)
        await running_originals(project)
        if await project.engine.docker.image_config(sidecar_image()) is None:
            observed = "the engine's kernel was not checked, because the sidecar's image is missing"
            return PreflightCheck(
                name, "limited", observed, ("--compose without a registry",), f"docker pull {sidecar_image()}"
            )
        await check_sidecar(project.engine.docker)
    except RaftchaosError as error:
        return PreflightCheck(
            name, "failed" if options.service else "limited", error.message, ("--compose",), str(error.hint)
        )
    return PreflightCheck(name, "ok", f"the project {project.name}, on Docker {project.engine.version}")


async def _check_peers(peers: Sequence[str], required: bool, start_command: str) -> list[PreflightCheck]:
    return await asyncio.gather(*(_check_peer(address, required, start_command) for address in peers))


async def _check_peer(address: str, required: bool, start_command: str) -> PreflightCheck:
    """Check whether a peer responds at `address`.

    Args:
        address: The peer's API address.
        required: Whether an unreachable peer counts as a failure. This is true for peers that the user named.
        start_command: The command to suggest for starting the peer.
    """
    check_name = f"peer {address}"
    addresses, credentials = select_cluster(address, allow_fallback=False)
    try:
        async with Client(addresses, credentials=credentials, timeout=_PEER_TIMEOUT_SECONDS) as client:
            status = await client.status(other_nodes=False)
    except Unreachable as error:
        fix = f"start it: {start_command}; if it runs as another user, log in: raftchaos login {address}"
        return PreflightCheck(check_name, "failed" if required else "limited", str(error), _AFFECTED_WITHOUT_PEER, fix)
    except RaftchaosError as error:
        return PreflightCheck(check_name, "limited", str(error), _AFFECTED_WITHOUT_PEER, str(error.hint))
    description = f"{status.name} ({status.role}, {status.version})"
    if status.unsafe_reasons:
        observed = f"{description}, but {'; '.join(status.unsafe_reasons)}"
        fix = f"see `raftchaos status --peer {address}`, and wait or remove the cause"
        return PreflightCheck(check_name, "limited", observed, ("starting experiments safely",), fix)
    if status.problems:
        observed = " ".join([f"{description}.", *(problem.summary for problem in status.problems[:_MAX_PROBLEMS])])
        fix = f"`raftchaos status --peer {address}` lists the problems, and says what to do"
        return PreflightCheck(check_name, "limited", observed, ("testing these services",), fix)
    return PreflightCheck(check_name, "ok", description)
