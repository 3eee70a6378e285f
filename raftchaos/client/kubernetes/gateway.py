"""Finds raftchaos in the cluster of a kubeconfig context, and leads a client to its voters."""

import ssl
import threading
from pathlib import Path
from typing import Final

from raftchaos.client.endpoints import NotSentError, Passage
from raftchaos.client.kubernetes.kubectl import Json, Kubectl
from raftchaos.client.kubernetes.login import UserLogin, create_login, login_file, read_login, store_login
from raftchaos.client.kubernetes.port_forward import PortForward
from raftchaos.common.errors import NotFound, RaftchaosError, Refused, Unauthenticated
from raftchaos.common.identity.kubernetes_login import DEFAULT_NAMESPACE_HEADER
from raftchaos.common.identity.service_accounts import AUTHORITIES_CONFIG_MAP, AUTHORITIES_KEY, NAMESPACE
from raftchaos.common.network.kubernetes import is_pod_ready
lazy from raftchaos.common.identity.certificates import trusted_clusters

_API_PORT: Final = 7480
_VOTER_PODS: Final = {f"raftchaos-{n}.raftchaos.{NAMESPACE}.svc:{_API_PORT}": f"raftchaos-{n}" for n in range(7)}
"""The pods that the StatefulSet can have, by the addresses that they advertise. RBAC can limit a user to these."""


class KubernetesGateway:
    """The way to the voters through the API server. Implements the protocol `Gateway`.

    One gateway serves all clients of a process, whatever their threads and event loops. Its methods block, and its
    forwards end with the process.
    """

    def __init__(self, kubectl: Kubectl, login_folder: Path | None) -> None:
        """Find the voters, and log in.

        Args:
            login_folder: The place for logins that later commands can use, if there is one.

        Raises:
            NotFound: raftchaos is not installed in the cluster.
            RaftchaosError: The cluster cannot be reached, or the user lacks the rights to log in.
        """
        self.name = f"the Kubernetes context {kubectl.context}"
        self._kubectl = kubectl
        self._login_lock = threading.Lock()
        self._forwards_lock = threading.Lock()
        self._forwards: dict[str, PortForward] = {}
        user_info = kubectl.run("auth", "whoami", "--output=json", may_prompt=True)["status"]["userInfo"]
        self._may_have_new_authorities = False
        self._authorities, pods = self._read_installation()
        ready_first = sorted(pods, key=lambda pod: not is_pod_ready(pod))
        addresses_by_pod = {pod: address for address, pod in _VOTER_PODS.items()}
        self.addresses = [addresses_by_pod[pod["metadata"]["name"]] for pod in ready_first]
        """The addresses of the voters that have a pod now."""
        self._login_file = None if login_folder is None else login_file(login_folder, user_info, self._authorities)
        stored_login = None if self._login_file is None else read_login(self._login_file)
        self._login: UserLogin | None = stored_login or self._log_in()

    def reaches(self, address: str) -> bool:
        """Return whether an address is that of a voter's pod."""
        return address in _VOTER_PODS

    def open(self, address: str) -> Passage:
        """Return the way to a voter, and start a forward to it if none runs. Raises `NotSentError`."""
        if not self.reaches(address):
            raise NotSentError(f"{address} is not a voter, so {self.name} does not lead to it")
        try:
            forward = self._forward_to(address)
            secret, authorities = self._credentials()
            local_address = forward.wait()
        except RaftchaosError as error:
            raise NotSentError(f"{_VOTER_PODS[address]}: {error.message}", hint=error.hint) from error
        except OSError as error:
            raise NotSentError(f"kubectl port-forward cannot be run: {error.strerror}") from error
        headers = {"Authorization": f"Bearer {secret}", DEFAULT_NAMESPACE_HEADER: self._kubectl.namespace}
        return Passage(local_address, authorities, headers)

    def repair(self, address: str, passage: Passage, error: RaftchaosError) -> None:
        """Give up the part of a passage that has failed, unless another request has replaced it already."""
        if isinstance(error, Unauthenticated):
            login = self._login
            if login is not None and passage.headers["Authorization"].endswith(login.secret):
                self._login = None
        elif _is_caused_by(error, ssl.SSLCertVerificationError):
            self._may_have_new_authorities = True
        elif (forward := self._forwards.get(address)) and forward.local_address == passage.address:
            forward.close()  # kubectl keeps listening after its pod has been replaced.

    def _forward_to(self, address: str) -> PortForward:
        with self._forwards_lock:
            if address not in self._forwards or self._forwards[address].has_ended:
                self._forwards[address] = PortForward(self._kubectl, NAMESPACE, _VOTER_PODS[address], _API_PORT)
            return self._forwards[address]

    def _credentials(self) -> tuple[str, str]:
        """Return the secret of a fresh login, and the certificate authorities of the peers."""
        with self._login_lock:
            if self._may_have_new_authorities:
                self._authorities = self._read_rotated_authorities()
                self._may_have_new_authorities = False
            login = self._login
            if login is None or not login.is_fresh:
                login = self._log_in()
                self._login = login
            return login.secret, self._authorities

    def _read_rotated_authorities(self) -> str:
        """Return the peers' current CAs. Raises `Refused` if they are those of another cluster.

        kubectl reads the kubeconfig anew each time, and the files of different clusters often name their context alike.
        """
        authorities, _ = self._read_installation()
        if trusted_clusters(authorities.encode()).isdisjoint(trusted_clusters(self._authorities.encode())):
            raise Refused(
                f"{self.name} now leads to another cluster than when this command began",
                hint="restore your kubeconfig, or start the command again",
            )
        return authorities

    def _log_in(self) -> UserLogin:
        login = create_login(self._kubectl)
        if self._login_file is not None:
            store_login(self._login_file, login)
        return login

    def _read_installation(self) -> tuple[str, list[Json]]:
        """Return the certificate authorities that the peers have published, and the pods of the voters."""
        names = [f"configmap/{AUTHORITIES_CONFIG_MAP}", *(f"pod/{pod}" for pod in _VOTER_PODS.values())]
        listing = self._kubectl.run(f"--namespace={NAMESPACE}", "get", *names, "--ignore-not-found", "--output=json")
        resources = listing.get("items", ())
        pods = [resource for resource in resources if resource["kind"] == "Pod"]
        if not pods:
            raise NotFound(f"the namespace {NAMESPACE} has no pod of raftchaos", hint="see docs/guides/kubernetes.md")
        for resource in resources:
            if authorities := resource.get("data", {}).get(AUTHORITIES_KEY):
                return authorities, pods
        raise NotFound("the peers have not formed a cluster yet", hint=f"see `kubectl -n {NAMESPACE} get pods`")


def _is_caused_by(error: BaseException, kind: type[BaseException]) -> bool:
    return isinstance(error, kind) or (error.__cause__ is not None and _is_caused_by(error.__cause__, kind))
