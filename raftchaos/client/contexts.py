"""The credentials that `raftchaos login` stores for each cluster, in a file that only the user can read.

A *context* is a `Login` stored under a name, as in kubectl. `credentials_for` chooses the credentials for a command.
"""

import functools
import itertools
import json
import os
from collections.abc import Callable, Set
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, RaftchaosError, Unreachable, UsageError
from raftchaos.common.network.address import AUTO_PEER, HTTP_PREFIX, PEER_VARIABLE, is_peer_named, parse_peers
from raftchaos.common.system.files import absolute_path, write_atomically
lazy from raftchaos.client.endpoints import Credentials
lazy from raftchaos.client.kubernetes.gateway import KubernetesGateway
lazy from raftchaos.client.kubernetes.kubectl import Kubectl, has_kubeconfig
lazy from raftchaos.common.identity.private_files import check_private_file
lazy from raftchaos.common.identity.unix_socket import choose_peer, find_socket, killed_machine_peer, local_peers

TOKEN_VARIABLE = "RAFTCHAOS_TOKEN"
KUBERNETES_PEER = "kubernetes"
"""The value of `--peer` that selects the current context of the kubeconfig."""
_PEM_END = "-----END CERTIFICATE-----"


class Login(Struct, frozen=True):
    """The addresses of one cluster and the user's credentials for it."""

    peers: list[str]
    token: str
    authorities: str
    """The certificate authorities to trust, in PEM format."""
    certificate: str = ""
    """The path of a file with a client certificate and its key. If set, it is used instead of the token."""

    def __repr__(self) -> str:
        return f"Login({self.peers})"

    def is_same_cluster(self, other: Login) -> bool:
        """Return whether two logins trust a common authority. An address may lead to different clusters over time."""
        own, others = ({*map(str.strip, login.authorities.split(_PEM_END))} - {""} for login in (self, other))
        return not own.isdisjoint(others)


def contexts_file() -> Path:
    """Return the path of the file of logins. Raises `HostEnvironmentError` if the user has no home directory."""
    return absolute_path(os.environ.get("XDG_CONFIG_HOME") or "~/.config") / "raftchaos" / "contexts.json"


def read_contexts() -> dict[str, Login]:
    """Return the stored logins by name, most recent first.

    Raises:
        HostEnvironmentError: Other users can read the file.
        DataCorrupt: The file cannot be parsed.
    """
    try:
        file = contexts_file()
        if not file.exists():
            return {}
    except HostEnvironmentError, PermissionError:
        return {}  # A user without a home directory cannot have stored any login.
    check_private_file(file)
    try:
        data: dict[str, Any] = json.loads(file.read_text())
        return {name: Login(**fields) for name, fields in data.items()}
    except (ValueError, TypeError, AttributeError) as error:
        raise DataCorrupt(f"{file} is damaged ({error})", hint="remove it and log in again") from None


def write_context(name: str, login: Login) -> None:
    """Store a login as the most recent one. It replaces only an earlier login of that name to the same cluster.

    A token is shown only once, so a login of that name to another cluster is kept, and gets its address as its name.
    """
    earlier_logins = read_contexts()
    logins = {name: login}
    for key, earlier in earlier_logins.items():
        if key == name:
            if not earlier.is_same_cluster(login):
                logins[_free_name(earlier.peers[0], {*earlier_logins, name})] = earlier
        else:
            logins[key] = earlier
    file = contexts_file()
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    text = json.dumps({key: asdict(stored_login) for key, stored_login in logins.items()}, indent=2)
    write_atomically(file, text.encode())


def _free_name(address: str, taken_names: Set[str]) -> str:
    names = itertools.chain([address], (f"{address}#{number}" for number in itertools.count(2)))
    return next(name for name in names if name not in taken_names)


def usable_logins() -> list[Login]:
    """Return the logins that `--peer` can select, most recent first: those with an address that no later one has."""
    logins = []
    later_addresses: set[str] = set()
    for login in read_contexts().values():
        if not later_addresses.issuperset(login.peers):
            logins.append(login)
        later_addresses.update(login.peers)
    return logins


def require_addresses(peers: str) -> list[str]:
    """Parse `HOST:PORT[,…]` into a list of addresses. Raises `UsageError` if there is none."""
    parsed = parse_peers(peers)
    if not parsed:
        raise UsageError("no peer address was given", hint=f"give --peer HOST:PORT or set {PEER_VARIABLE}")
    return parsed


def kubernetes_login_folder() -> Path | None:
    """Return the folder of the logins with a kubeconfig, or None if the user has no home directory."""
    try:
        return contexts_file().with_name("kubernetes")
    except HostEnvironmentError:
        return None


@functools.cache
def find_kubernetes() -> KubernetesGateway | RaftchaosError:
    """Return the gateway of the kubeconfig's current context, or the reason why there is none. This asks only once."""
    subject = "the kubeconfig"
    try:
        kubectl = Kubectl.of_current_context()
        subject = f"the Kubernetes context {kubectl.context}"
        return KubernetesGateway(kubectl, kubernetes_login_folder())
    except RaftchaosError as error:
        error.message = f"{subject} cannot be used: {error.message}"
        return error


def may_try_kubernetes(peer_option: str, find_project_peer: ProjectPeerFinder) -> bool:
    """Return whether the user has a kubeconfig, and nothing else that says which cluster a command means."""
    if peer_option != AUTO_PEER or os.environ.get(TOKEN_VARIABLE) or read_contexts():
        return False
    return has_kubeconfig() and find_socket(local_address(find_project_peer)) is None and not killed_machine_peer()


type ProjectPeerFinder = Callable[[], str | None]
"""Returns the address of the current project's peer, or None if that is not running."""


def local_address(find_project_peer: ProjectPeerFinder) -> str:
    """Return the address of the user's running peer. Among several, that of the current project is preferred."""
    peers = local_peers()
    if len(peers) > 1:
        return find_project_peer() or choose_peer(peers)
    return choose_peer(peers)


def credentials_for(
    peer_option: str, find_project_peer: ProjectPeerFinder, *, allow_fallback: bool = True, try_kubernetes: bool = True
) -> tuple[list[str], Credentials | None]:
    """Return the addresses to call and the credentials to use, given the value of `--peer`.

    The credentials come from the first of these sources that applies:

    1. The token in the environment.
    2. A login that contains one of the addresses in `--peer`. The login determines which cluster the user means, even
       if another cluster now uses that address.
    3. The identity of the local OS user, if a peer runs on this machine. The returned credentials are then None.
    4. The most recent login, if `--peer` was not given, no peer runs on this machine, and `allow_fallback` is
       true. The addresses of that login are returned.
    5. Without any login, the current context of the kubeconfig, if `try_kubernetes` is true too, and the user can log
       in to raftchaos there. `--peer kubernetes` selects it in any case.

    Without `--peer`, the address is that of the user's running peer, wherever it listens. If `allow_fallback` is true,
    the other addresses of its login follow.

    Raises:
        UsageError: The user runs several peers, and it is unclear which one is meant.
        Unreachable: Case 4 applies, but the peer on this machine was killed. Falling back would be unsafe: the user may
            mean the local cluster, and the login may be for another one.
        RaftchaosError: `--peer kubernetes` was given, but the context cannot be used.
    """
    may_fall_back = allow_fallback and peer_option == AUTO_PEER
    is_kubernetes_named = peer_option == KUBERNETES_PEER
    if is_kubernetes_named or (may_fall_back and try_kubernetes and may_try_kubernetes(peer_option, find_project_peer)):
        gateway = find_kubernetes()
        if not isinstance(gateway, RaftchaosError):
            return gateway.addresses, Credentials(gateway=gateway)
        if is_kubernetes_named:
            raise gateway
    token = os.environ.get(TOKEN_VARIABLE, "")
    logins = read_contexts()
    peers = require_addresses(peer_option) if is_peer_named(peer_option) else [local_address(find_project_peer)]
    login = next((candidate for candidate in logins.values() if set(peers) & set(candidate.peers)), None)
    if token:
        has_ca_fingerprint = "@" in token  # Such a token ends with the fingerprint of the cluster's CA.
        authorities = "" if login is None or has_ca_fingerprint else login.authorities
        return peers, Credentials.of(token, authorities)
    if login is None and may_fall_back and logins and find_socket(peers[0]) is None:
        login = next(iter(logins.values()))
        if (killed_peer := killed_machine_peer()) and killed_peer not in login.peers:
            raise Unreachable(
                f"the peer of this machine at {killed_peer} was killed",
                hint=f"start it again, or say which cluster you mean, such as --peer {login.peers[0]}",
            )
        peers = login.peers
    elif login is not None and may_fall_back:
        peers = list(dict.fromkeys([*peers, *login.peers]))
    if login is None:
        credentials = Credentials(insecure=True) if peer_option.startswith(HTTP_PREFIX) else None
        if peer_option == AUTO_PEER and find_socket(peers[0]) is None and (killed_peer := killed_machine_peer()):
            # The error must be about that peer. Otherwise it advises starting a new one, which founds another cluster.
            return [killed_peer], credentials
        return peers, credentials
    certificate = Path(login.certificate) if login.certificate else None
    if certificate is not None:
        check_private_file(certificate)
    return peers, Credentials(login.token, authorities=login.authorities, certificate=certificate)
