"""A peer whose callers log in through a model of Kubernetes' signing requests and access reviews."""

import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.identity.kubernetes_login import SIGNER_NAME, new_login_secret, signing_request_name
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.faults.spec.resolved import Pod
from raftchaos.node.kubernetes.user_review import UserReviewer
from tests.support.api.secured_peer import SecuredPeer, secured_peer

ALL_NAMESPACES = ""


@dataclass
class RbacModel:
    """What a peer asks the API server about users, and the clock by which it remembers the answers."""

    rights: set[tuple[str, str, str]] = field(default_factory=set)
    """Each has a user or a group, a verb, and a namespace."""
    signing_requests: dict[str, dict[str, Any]] = field(default_factory=dict)
    is_down: bool = False
    elapsed_seconds: float = 0.0

    def boot(self) -> float:
        return self.elapsed_seconds

    def wall(self) -> float:
        return time.time() + self.elapsed_seconds

    def grant(self, subject: str, verbs: str, namespace: str) -> None:
        self.rights |= {(subject, verb, namespace) for verb in verbs.split()}

    def log_in(self, user: str, *, groups: tuple[str, ...] = (), signer: str = SIGNER_NAME) -> str:
        """Create a signing request as a user, and return the login's secret."""
        secret = new_login_secret()
        self.signing_requests[signing_request_name(secret)] = {
            "metadata": {"creationTimestamp": f"{datetime.fromtimestamp(self.wall(), UTC):%Y-%m-%dT%H:%M:%SZ}"},
            "spec": {"signerName": signer, "username": user, "groups": list(groups)},
        }
        return secret

    def request(self, method: str, path: str, body: Any = None) -> dict[str, Any]:
        if self.is_down:
            raise ApiServerFailed("no response in time")
        if method == "GET":
            if (signing_request := self.signing_requests.get(path.rpartition("/")[2])) is None:
                raise ApiServerFailed("not found", 404)
            return signing_request
        attributes = body["spec"]["resourceAttributes"]
        sufficient_rights = {
            (subject, attributes["verb"], namespace)
            for subject in (body["spec"]["user"], *body["spec"]["groups"])
            for namespace in (attributes["namespace"], ALL_NAMESPACES)
        }
        return {"status": {"allowed": not self.rights.isdisjoint(sufficient_rights)}}


@dataclass
class SharedCluster:
    """A cluster with the admin `root`, and with `ann` and `bob`, who may run experiments in `shop` and in `bank`."""

    secured: SecuredPeer
    rbac: RbacModel
    clients: list[Client] = field(default_factory=list)

    def client(self, user: str, namespace: str | None = None) -> Client:
        """Return a client that has logged in as a user, with the value of `-n`."""
        credentials = Credentials(self.rbac.log_in(user), authorities=self.secured.authorities.decode())
        self.clients.append(Client([self.secured.address], credentials=credentials, namespace=namespace))
        return self.clients[-1]


@pytest.fixture
async def shared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SharedCluster]:
    rbac = RbacModel()
    rbac.grant("root", "administer create list", ALL_NAMESPACES)
    rbac.grant("ann", "create list", "shop")
    rbac.grant("bob", "create list", "bank")
    async with secured_peer(tmp_path) as secured:
        node = secured.peer.state.nodes[secured.peer.name]
        secured.peer.write(
            commands.RegisterNode(
                name=node.name,
                incarnation=node.incarnation + 1,
                directory=node.data_directory_id,
                raft_address=node.raft_address,
                api_address=node.api_address,
                capabilities=["process_pause"],
                proxies=[],
                version=node.version,
            )
        )

        async def resolve_pods(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
            steps = []
            for step in experiment.steps:
                pods = (
                    Pod(rule.namespace, "web-1", rule.namespace, "web", secured.peer.name) for rule in step.pod_rules
                )
                steps.append(replace(step, pods=tuple(pods)))
            return replace(experiment, steps=tuple(steps))

        monkeypatch.setattr(secured.peer, "resolve_pods", resolve_pods)
        monkeypatch.setattr(secured.peer, "kubernetes_users", UserReviewer(rbac, rbac))  # type: ignore[arg-type]
        cluster = SharedCluster(secured, rbac)
        yield cluster
        for client in cluster.clients:
            await client.close()


def pause_of_web(*, metadata: dict[str, Any] | None = None, **spec: Any) -> dict[str, Any]:
    """Return an experiment that freezes a pod of the Service `web`, unless `spec` has other targets."""
    targets = {} if any(key.startswith("target") for key in spec) else {"targetServices": [{"name": "web"}]}
    steps = [{"name": "hang", "scenario": "process_pause", "durationSeconds": 20}]
    return {
        "apiVersion": API_VERSION,
        "kind": "ChaosOrchestration",
        "metadata": {"name": "hang", **(metadata or {})},
        "spec": {"steps": steps, **targets, **spec},
    }
