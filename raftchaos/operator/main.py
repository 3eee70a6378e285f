"""The entry point of the Kubernetes operator: connects its components and runs them until a signal arrives."""

import asyncio
import logging
import signal
import socket
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raftchaos.client.api_client import Client
from raftchaos.common.errors import Busy
from raftchaos.common.network.kubernetes import SERVICE_ACCOUNT, in_cluster_url
from raftchaos.common.system.clock import SystemClock
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.controller import ExperimentController
from raftchaos.operator.informer import Informer
from raftchaos.operator.leader_election import LeaderElection
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.objectives import DiscoveryReconciler, ObjectiveReconciler, keep_reconciled
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import ExperimentResource
from raftchaos.operator.server import serve_https
from raftchaos.operator.suite_controller import SuiteController, SuiteResource
from raftchaos.operator.validation import check_policy
from raftchaos.operator.webhook_config import WebhookRegistrar

_NAMESPACE_FILE: Final = "namespace"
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
    """The directory with the service account's credentials.

    If the directory contains a `namespace` file, the operator's replicas elect a leader through a Lease in that
    namespace.
    """
    listen: str = ""
    """The HOST:PORT for the webhook, health checks and metrics. If it is empty, they are not served."""
    certificate: Path | None = None
    """The directory with the HTTPS server's certificate.

    If it is None, the operator generates a certificate and adds it to the webhook configuration.
    """
    policy: OperatorPolicy = field(default_factory=OperatorPolicy)
    objectives: Path | None = None
    """The file of objectives to keep applied, if any."""
    discovery: Path | None = None
    """The file that names a Prometheus whose exhaustible resources are kept as objectives, if any."""


async def run_operator(settings: OperatorSettings, client: Client) -> None:
    """Run the operator until SIGTERM or SIGINT. Raises RaftchaosError if the settings are unusable.

    `client` is the connection to the raftchaos peers.
    """
    main_task = asyncio.current_task()
    assert main_task is not None
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, main_task.cancel)
    try:
        async with (
            ApiServerClient(settings.url or in_cluster_url(), settings.account) as server,
            AsyncExitStack() as exit_stack,
        ):
            await _run_components(settings, server, client, exit_stack)
    except asyncio.CancelledError:
        log.info("the operator has stopped; running experiments continue")


async def _run_components(
    settings: OperatorSettings, server: ApiServerClient, client: Client, exit_stack: AsyncExitStack
) -> None:
    clock = SystemClock()
    error_log = DeduplicatingErrorLog()
    metrics = OperatorMetrics()
    informer = Informer(ExperimentResource, server, settings.namespaces, error_log, metrics.record_watch_event)
    # Readiness does not depend on the suites, since an upgrade with Helm may have left out their definition.
    suite_informer = Informer(SuiteResource, server, settings.namespaces, error_log, metrics.record_watch_event)
    coroutines = [informer.run(), suite_informer.run()]
    is_leader = _always_leader
    if (settings.account / _NAMESPACE_FILE).exists():
        namespace = (settings.account / _NAMESPACE_FILE).read_text().strip()
        election = LeaderElection(server, clock, namespace, socket.gethostname(), error_log)
        is_leader = election.is_leader
        coroutines.append(election.run())
    metrics.register_gauges(lambda: informer.resources, lambda: suite_informer.resources, is_leader)
    authorizer = ExperimentAuthorizer(server, settings.policy.protected_namespaces)
    if settings.listen:
        registrar = WebhookRegistrar(server, clock, error_log, settings.certificate)
        await registrar.refresh()
        authorizer = ExperimentAuthorizer(server, settings.policy.protected_namespaces, lambda: registrar.key)
        admission = AdmissionWebhook(server, settings.policy, authorizer, clock)
        # The first validation takes seconds. Warm up with an empty spec, so that no user has to wait that long.
        with suppress(Busy):
            await check_policy("", settings.policy, settings.policy.apply_limits({}), "", "")
        http_server = serve_https(settings.listen, registrar, admission, metrics, informer.has_synced)
        await exit_stack.enter_async_context(http_server)
        coroutines.append(registrar.run())
    controller = ExperimentController(
        server, client, clock, informer, metrics, is_leader=is_leader, policy=settings.policy, authorizer=authorizer
    )
    suite_controller = SuiteController(
        server,
        client,
        clock,
        suite_informer,
        metrics,
        is_leader=is_leader,
        policy=settings.policy,
        authorizer=authorizer,
    )
    coroutines += [controller.run(), suite_controller.run()]
    if settings.objectives is not None:
        coroutines.append(keep_reconciled(ObjectiveReconciler(settings.objectives, client), is_leader))
    if settings.discovery is not None:
        coroutines.append(keep_reconciled(DiscoveryReconciler(settings.discovery, client, clock), is_leader))
    async with asyncio.TaskGroup() as group:
        for coroutine in coroutines:
            group.create_task(coroutine)


def _always_leader() -> bool:
    return True
