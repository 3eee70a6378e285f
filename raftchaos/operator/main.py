"""The entry point of the Kubernetes operator: connects its components and runs them until a signal arrives."""

from __future__ import annotations

import asyncio
import logging
import signal
import socket
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raftchaos.client import Client
from raftchaos.clock import SystemClock
from raftchaos.kubernetes import SERVICE_ACCOUNT, server_of_pod
from raftchaos.operator.admission import Admission
from raftchaos.operator.bounds import Bounds
from raftchaos.operator.election import Election
from raftchaos.operator.examining import check_bounds
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.operator import Operator
from raftchaos.operator.port import serving
from raftchaos.operator.registration import Registration
from raftchaos.operator.rights import Rights
from raftchaos.operator.troubles import Troubles
from raftchaos.operator.watching import Experiments

_NAMESPACE: Final = "namespace"
"""The file in a service account's directory that holds the pod's namespace."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class OperatorSettings:
    """The options of `raftchaos operator run`."""

    namespaces: tuple[str, ...] = ()
    """The namespaces to watch. An empty tuple means all of them."""
    url: str = ""
    """The URL of the API server. If it is empty, the pod's environment provides it."""
    account: Path = SERVICE_ACCOUNT
    """The directory of the service account. If it names a namespace, the operators elect a leader there."""
    listen: str = ""
    """The HOST:PORT for the webhook, health checks and metrics. If it is empty, they are not served."""
    certificate: Path | None = None
    """The directory of the server's certificate. If it is None, the operator generates and registers one."""
    bounds: Bounds = field(default_factory=Bounds)


async def run_operator(settings: OperatorSettings, client: Client) -> None:
    """Run the operator until SIGTERM or SIGINT. Raises RaftchaosError if the settings are unusable."""
    main_task = asyncio.current_task()
    assert main_task is not None
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, main_task.cancel)
    try:
        async with (
            ApiServer(settings.url or server_of_pod(), settings.account) as server,
            AsyncExitStack() as exit_stack,
        ):
            await _run(settings, server, client, exit_stack)
    except asyncio.CancelledError:
        log.info("ended; experiments continue")


async def _run(settings: OperatorSettings, server: ApiServer, client: Client, exit_stack: AsyncExitStack) -> None:
    clock = SystemClock()
    error_log = Troubles()
    metrics = OperatorMetrics()
    informer = Experiments(server, settings.namespaces, error_log, metrics.told)
    coroutines = [informer.follow()]
    is_leader = _always
    if (settings.account / _NAMESPACE).exists():
        namespace = (settings.account / _NAMESPACE).read_text().strip()
        election = Election(server, clock, namespace, socket.gethostname(), error_log)
        is_leader = election.leads
        coroutines.append(election.run())
    metrics.show(lambda: informer.all, is_leader)
    authorizer = Rights(server, settings.bounds.protected)
    if settings.listen:
        registrar = Registration(server, clock, error_log, settings.certificate)
        await registrar.look()
        authorizer = Rights(server, settings.bounds.protected, lambda: registrar.key)
        admission = Admission(server, settings.bounds, authorizer, clock)
        # The first validation takes seconds, so an empty one runs before any user has to wait for it.
        await check_bounds("", settings.bounds, {}, "", "")
        http_server = serving(settings.listen, registrar, admission, metrics, informer.complete)
        await exit_stack.enter_async_context(http_server)
        coroutines.append(registrar.run())
    operator = Operator(
        server, client, clock, informer, metrics, is_leader=is_leader, policy=settings.bounds, authorizer=authorizer
    )
    coroutines.append(operator.run())
    async with asyncio.TaskGroup() as group:
        for coroutine in coroutines:
            group.create_task(coroutine)


def _always() -> bool:
    return True
