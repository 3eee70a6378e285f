"""`raftchaos operator`: the Kubernetes operator, which runs experiments defined as custom resources."""

from pathlib import Path
lazy import asyncio

import click

from raftchaos.cli.files import SET_OPTION, read_documents
from raftchaos.cli.options import CommandGroup, peer_option
from raftchaos.cli.peers.connection import select_cluster
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.endpoints import Credentials
lazy from raftchaos.common.identity.service_accounts import PodAccount
lazy from raftchaos.common.network.kubernetes import SERVICE_ACCOUNT, Kubernetes, in_cluster_url
lazy from raftchaos.common.schema.names import SYSTEM_NAMESPACES
lazy from raftchaos.common.system.clock import SystemClock
lazy from raftchaos.common.system.logs import set_up
lazy from raftchaos.experiments.validation.loader import parse_suite
lazy from raftchaos.operator.api_client import ApiServerClient
lazy from raftchaos.operator.crds import as_yaml, build_crds
lazy from raftchaos.operator.main import OperatorSettings, run_operator
lazy from raftchaos.operator.peer_login import ServiceAccountLogin
lazy from raftchaos.operator.policy import OperatorPolicy
lazy from raftchaos.operator.removal import prepare_removal
lazy from raftchaos.suites.planning.suite_document import folder_suite

_KUBERNETES_OPTION = click.option(
    "--kubernetes", "url", default="", metavar="URL", help="Kubernetes API server; default: the in-cluster address."
)
_ACCOUNT_OPTION = click.option(
    "--service-account",
    "account",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Folder with the service account's token and ca.crt; default: this pod's service account.",
)
_KUBERNETES_AUTH_OPTION = click.option(
    "--kubernetes-auth",
    is_flag=True,
    help="Authenticate to the peers with this pod's service account, in place of RAFTCHAOS_TOKEN.",
)


@click.group("operator", cls=CommandGroup)
def command() -> None:
    """Run experiments that are defined as Kubernetes resources."""


@command.command("crds")
def crds_command() -> None:
    """Print the definitions of ChaosOrchestration, ChaosScenario and ChaosSuite for Kubernetes.

    \b
    Example:
      raftchaos operator crds | kubectl apply -f -
    """
    print(as_yaml(build_crds()), end="")


@command.command("suite")
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@SET_OPTION
def suite_command(folder: Path, settings: tuple[str, ...]) -> None:
    """Print a folder's suite with its handwritten experiments as one ChaosSuite resource.

    Without such experiments, apply suite.yaml itself. No variable takes its value from the environment, because anyone
    who may read the resource would see it.

    \b
    Example:
      raftchaos operator suite chaos | kubectl -n shop apply --server-side -f -
    """
    document = folder_suite(folder, read_documents([folder], settings, environment=False))
    parse_suite(document, str(folder))
    print(as_yaml([document]), end="")


@command.command("run")
@click.option(
    "--namespace",
    "namespaces",
    multiple=True,
    metavar="NAME",
    help="Watch only this namespace; may be given several times. Default: all.",
)
@click.option(
    "--listen",
    default="",
    metavar="HOST:PORT",
    help="Serve /healthz, /readyz, /metrics and the webhook "
    "that checks experiments when they are applied, over TLS; default: off.",
)
@click.option(
    "--certificate",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Folder with "
    "tls.crt and tls.key for --listen, such as from cert-manager; default: the operator creates them, and "
    "registers them with the API server.",
)
@click.option(
    "--protect-namespace",
    "protected",
    multiple=True,
    metavar="NAMESPACE",
    help="Treat this namespace like a Kubernetes system namespace: "
    "start no experiment from it, and never target its pods; may be given several times.",
)
@click.option("--max-nodes", type=click.IntRange(1), help="Maximum number of nodes that an experiment affects at once.")
@click.option("--max-pods", type=click.IntRange(1), help="Maximum number of pods that an experiment affects at once.")
@click.option(
    "--objectives",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Keep the objectives in this file applied, and remove those that leave it. A missing file has none.",
)
@click.option(
    "--discover",
    "discovery",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Keep objectives for the resources in the Prometheus that this file names. A missing file removes them.",
)
@_KUBERNETES_OPTION
@_ACCOUNT_OPTION
@_KUBERNETES_AUTH_OPTION
@click.option("--log-format", type=click.Choice(["console", "json"]), default="console", help="Log format.")
@peer_option
def run_command(
    namespaces: tuple[str, ...],
    listen: str,
    certificate: Path | None,
    protected: tuple[str, ...],
    max_nodes: int | None,
    max_pods: int | None,
    objectives: Path | None,
    discovery: Path | None,
    url: str,
    account: Path | None,
    kubernetes_auth: bool,
    log_format: str,
    peers: str,
) -> None:
    """Run experiments that are applied to Kubernetes, until Ctrl-C or SIGTERM.

    The operator may be stopped at any moment: experiments continue, and it tracks them again after a restart. Only one
    operator per namespace is active. Without --kubernetes-auth, the token for the peers is read from RAFTCHAOS_TOKEN.

    \b
    Examples:
      raftchaos operator run --listen 0.0.0.0:9443 --peer raftchaos-0.raftchaos:7480,raftchaos-1.raftchaos:7480
      raftchaos operator run --kubernetes http://127.0.0.1:8001     with `kubectl proxy`, outside of Kubernetes
    """
    target_limits = {
        name: limit for name, limit in (("maxNodes", max_nodes), ("maxPods", max_pods)) if limit is not None
    }
    policy = OperatorPolicy(frozenset((*SYSTEM_NAMESPACES, *protected)), target_limits)
    settings = OperatorSettings(
        namespaces=namespaces,
        url=url,
        account=account or SERVICE_ACCOUNT,
        listen=listen,
        certificate=certificate,
        policy=policy,
        objectives=objectives,
        discovery=discovery,
    )
    client = _client_of_peers(peers, url, settings.account, kubernetes_auth=kubernetes_auth)

    async def run() -> None:
        async with client:
            await run_operator(settings, client)

    set_up("info", log_format, "operator")
    asyncio.run(run())


@command.command("pre-delete")
@_KUBERNETES_OPTION
@_ACCOUNT_OPTION
@_KUBERNETES_AUTH_OPTION
@peer_option
def pre_delete_command(url: str, account: Path | None, kubernetes_auth: bool, peers: str) -> None:
    """Prepare the removal of raftchaos from Kubernetes. `helm uninstall` runs this.

    It deletes the operators, ends all tasks and the schedules of all resources, deletes the peers on the nodes, and
    removes the finalizers. The resources and the results stay.

    \b
    Example:
      raftchaos operator pre-delete --kubernetes http://127.0.0.1:8001     with `kubectl proxy`
    """
    account = account or SERVICE_ACCOUNT
    client = _client_of_peers(peers, url, account, kubernetes_auth=kubernetes_auth)

    async def run() -> None:
        async with client, ApiServerClient(url or in_cluster_url(), account) as server:
            await prepare_removal(server, client, SystemClock())

    set_up("info", "console", "operator")
    asyncio.run(run())


def _client_of_peers(peers: str, url: str, account: Path, *, kubernetes_auth: bool) -> Client:
    peer_addresses, credentials = select_cluster(peers)
    if kubernetes_auth:
        pod_account = PodAccount(Kubernetes(url or in_cluster_url(), account))
        credentials = Credentials(source=ServiceAccountLogin(pod_account, SystemClock()).credentials)
    # The operator retries by itself. A longer call would delay its cancellations, and could outlast its Lease.
    return Client(peer_addresses, credentials=credentials, validation_timeout=0.0)
