"""The pure decision whether a destination gets faults, and what its proxy is called.

Only servers on this machine and hosts that the user has named get faults. A local address can hide a production system,
so the decision depends on the program that listens there. If that is unclear, the destination stays
untouched.
"""

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Final

from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedReason
from raftchaos.common.network.address import format_address, is_loopback
from raftchaos.common.network.well_known_services import SERVICES_BY_PORT, service_for_server

_TUNNEL_PROGRAMS: Final = re.compile(
    r"""
    ssh | sshd.* | autossh | dbclient | dropbear | sshuttle | sshtunnel | plink
    | kubectl.* | oc | k9s | kubefwd | telepresence | mirrord.* | kubelogin | tilt | skaffold | devspace
    | cloud[-_]sql[-_]proxy.* | alloydb-auth-proxy.* | session-manager-plugin | gcloud | aws | az
    | fly | flyctl | pscale | tsh | tbot | boundary | sdm | cloudflared | ngrok | tailscaled? | chisel | frp[cs] | gost
    | socat | nc | nc\..* | ncat | netcat | stunnel.* | ghostunnel | rinetd | redir | systemd-socket-proxyd
    | envoy | linkerd2-proxy | ztunnel | squid | cntlm | tinyproxy | privoxy | tor | code | code-server | code-tunnel
    """,
    re.VERBOSE,
)
"""The programs that forward connections to other machines."""
_SYSTEM_PROGRAMS: Final = re.compile(
    r"""
    systemd.* | dbus.* | u?nscd | nslcd | sssd.* | winbindd | avahi-daemon | dnsmasq | unbound | r?syslogd | syslog-ng
    | dockerd | containerd.* | podman | crio | buildkitd | libvirtd | snapd | cupsd
    | xorg | xvfb | xwayland | xvnc | gnome-.* | kwin.* | pulseaudio | pipewire.*
    | ssh-agent | gpg-agent | keyboxd | dirmngr | 1password | tmux.* | screen | watchman
    """,
    re.VERBOSE,
)
"""The programs that belong to the operating system or to the user's session."""
_SYSTEM_SOCKET_PATHS: Final = re.compile(
    r"^/(var/)?run/|^/dev/|^/var/lib/sss/|/\.(X11|ICE)-unix/|/ssh-[^/]*/agent|/S\.gpg-agent|/(docker|podman)\.sock$"
)
_SERVICES_BY_SOCKET_NAME: Final = {
    ".s.pgsql.": "PostgreSQL",
    "mysql": "MySQL",
    "mariadb": "MySQL",
    "redis": "Redis",
    "valkey": "Redis",
    "memcached": "Memcached",
    "mongodb": "MongoDB",
}
"""Well-known services by the start of the file name of their Unix socket."""
_VERIFIED_TLS_SETTINGS: Final = re.compile(
    r"verify[-_](ca|full|identity)|sslrootcert|sslcert|ssl[-_]ca\b|channel_?binding|verifyServerCertificate|[?&]tls=true",
    re.IGNORECASE,
)
_INTERPRETERS: Final = re.compile(r"(python|pypy|ruby|perl|node|java|beam)[.\w]*")
_CONTAINER_FORWARDER: Final = "docker-proxy"
_CONTAINER_ENGINE: Final = "dockerd"
_CONTAINER_API_PORTS: Final = (2375, 2376)
_TESTCONTAINERS_REAPER: Final = "ryuk"
"""It removes all containers of a test run when its connection breaks."""
_DNS_PORT: Final = 53
_WEB_PORTS: Final = (80, 443)
_AMBIGUOUS_SERVICE: Final = "S3"
"""The service whose default ports are also popular with unrelated servers."""


@dataclass(frozen=True, slots=True)
class Program:
    """A running program."""

    name: str
    arguments: tuple[str, ...] = ()
    """The command line, including the program itself."""

    @property
    def names(self) -> list[str]:
        """The names by which the program may be known: its own, and that of the script or module that it interprets."""
        words = list(self.arguments[:1])
        if _INTERPRETERS.fullmatch(self.name):
            words += [argument for argument in self.arguments[1:] if not argument.startswith("-")][:1]
        file_names = [PurePosixPath(word.partition(" ")[0]).name.removesuffix(".py") for word in words]
        return [name.lower() for name in (self.name, *file_names)]

    @property
    def service(self) -> str | None:
        """The well-known service that the program provides, or None."""
        return service_for_server(self.names, self.arguments)

    @property
    def is_tunnel(self) -> bool:
        """Whether the program is known to forward connections to other machines."""
        return self.matches(_TUNNEL_PROGRAMS)

    def matches(self, pattern: re.Pattern[str]) -> bool:
        """Return whether one of the program's names matches."""
        return any(pattern.fullmatch(name) for name in self.names)

    def mentions(self, port: int) -> bool:
        """Return whether the command line contains a port number."""
        return str(port) in re.findall(r"\d+", " ".join(self.arguments))

    def option(self, name: str) -> str:
        """Return the argument that follows an option, or an empty string."""
        return dict(zip(self.arguments, self.arguments[1:], strict=False)).get(name, "")


@dataclass(frozen=True, slots=True)
class ContainerPort:
    """A port inside a container on this machine."""

    name: str
    """The container's Compose service, or else its image. Unlike its own name, that is the same in each run."""
    port: int
    program: Program
    container_id: str = ""
    session: str = ""
    """The run of Testcontainers that has started it, if any."""


@dataclass(frozen=True, slots=True)
class Destination:
    """The facts about the address to which a program connects."""

    host: str = ""
    """The IP address, or an empty string for a Unix socket."""
    port: int = 0
    path: str = ""
    is_local: bool = True
    named_as: str | None = None
    """The name by which the user has allowed faults for this destination, if the user has."""
    is_named_exactly: bool = False
    """Whether the user has named this very port or socket, rather than a whole host."""
    has_listener: bool = True
    """Whether a socket listens there. A local address can also accept connections through a DNAT rule."""
    owner: Program | None = None
    """The program that holds the listening socket, if this user may see that."""
    possible_owners: tuple[Program, ...] = ()
    """If the owner is unknown, the programs of the socket's user whose open files are hidden."""
    is_descendant: bool = False
    """Whether the command has started the owner."""
    is_command: bool = False
    """Whether the owner is the command itself."""
    container: ContainerPort | None = None
    """Where the address leads, if an engine on this machine says that it belongs to a container."""


@dataclass(frozen=True, slots=True)
class ProxyDecision:
    """The decision that a destination gets a proxy."""

    name: str
    service: str | None = None
    """The well-known service, such as "PostgreSQL", or None."""
    may_move: bool = False
    """Whether the server is probably started anew for each run of the command, at another address."""


def decide(destination: Destination) -> ProxyDecision | UntouchedReason:
    """Return the dependency that a destination is, or the reason why it stays untouched."""
    reason = _find_objection(destination)
    if reason is not None and not (destination.named_as and reason in OVERRIDABLE_REASONS):
        return reason
    service = _identify_service(destination)
    is_started_anew = destination.is_descendant or is_container(destination)
    may_move = destination.container is not None or (service is not None and is_started_anew)
    return ProxyDecision(_choose_name(destination, service), service, may_move)


def is_container(destination: Destination) -> bool:
    """Return whether the destination is a port that Docker has published."""
    return _container_port(destination) is not None


def may_be_container(destination: Destination) -> bool:
    """Return whether it is worth asking an engine about a destination. A question may start an idle engine."""
    if not destination.is_local:
        return ipaddress.ip_address(destination.host).is_private
    programs = [destination.owner] if destination.owner else destination.possible_owners
    names = {name for program in programs for name in program.names}
    return not destination.path and not names.isdisjoint({_CONTAINER_ENGINE, _CONTAINER_FORWARDER})


def _find_objection(destination: Destination) -> UntouchedReason | None:
    owner = destination.owner
    if destination.port == _DNS_PORT:
        return UntouchedReason.SYSTEM_SOCKET
    if (container := destination.container) is not None:
        if container.name == _TESTCONTAINERS_REAPER:
            return UntouchedReason.SYSTEM_SOCKET
        return UntouchedReason.TUNNEL if container.program.is_tunnel else None
    if not destination.is_local:
        return UntouchedReason.REMOTE
    if owner is not None and (reason := _object_to_owner(destination, owner)) is not None:
        return reason
    if _SYSTEM_SOCKET_PATHS.search(destination.path) and not (destination.named_as or _identify_service(destination)):
        return UntouchedReason.SYSTEM_SOCKET
    if owner is None and destination.has_listener and not _is_evidently_a_server(destination):
        return UntouchedReason.UNKNOWN_OWNER
    return None


def _object_to_owner(destination: Destination, owner: Program) -> UntouchedReason | None:
    if owner.is_tunnel:
        return UntouchedReason.TUNNEL
    if _is_raftchaos(owner):
        return UntouchedReason.RAFTCHAOS
    is_own = destination.is_command or (destination.is_descendant and not owner.service)
    if is_own and not destination.is_named_exactly:
        return UntouchedReason.OWN_PROCESS
    if owner.matches(_SYSTEM_PROGRAMS) and not is_container(destination):
        return UntouchedReason.SYSTEM_SOCKET
    return None


def _is_raftchaos(program: Program) -> bool:
    """Return whether a program is a peer or a proxy process, as opposed to one of the demo's services."""
    is_command_line = not {"raftchaos", "raftchaos.cli.main"}.isdisjoint(program.names)
    is_proxy_process = not {"raftchaos.proxy", "raftchaos.scan.proxies.process"}.isdisjoint(program.names)
    return is_proxy_process or (is_command_line and "peer" in program.arguments)


def _is_evidently_a_server(destination: Destination) -> bool:
    """Return whether a socket whose owner is hidden belongs to a real server, judging by who could own it."""
    if is_container(destination):
        return True
    programs = destination.possible_owners
    tunnels = [program for program in programs if program.is_tunnel]
    if not tunnels:
        # Without any candidate, the owner is in another container, as the tunnel in a pod's sidecar is.
        return any(not program.matches(_SYSTEM_PROGRAMS) for program in programs)
    if any(tunnel.mentions(destination.port) for tunnel in tunnels):
        return False
    return _hidden_service(destination) is not None


def _container_port(destination: Destination) -> int | None:
    """Return the port inside the container, if the destination is a port that Docker has published."""
    if destination.container is not None:
        return destination.container.port
    # Without its forwarding process, Docker itself holds each published port, and a DNAT rule does the rest.
    is_engine = destination.owner is not None and _CONTAINER_ENGINE in destination.owner.names
    if is_engine and not destination.path and destination.port not in _CONTAINER_API_PORTS:
        return destination.port
    for program in [destination.owner] if destination.owner else destination.possible_owners:
        if _CONTAINER_FORWARDER in program.names and program.option("-host-port") == str(destination.port):
            port = program.option("-container-port")
            return int(port) if port.isdecimal() else destination.port
    return None


def _hidden_service(destination: Destination) -> str | None:
    """Return the service of a possible owner that matches the destination's address, or None."""
    usual_service = _usual_service(destination)
    for program in destination.possible_owners:
        if program.service and (program.service == usual_service or program.mentions(destination.port)):
            return program.service
    return None


def _usual_service(destination: Destination) -> str | None:
    """Return the service that usually has this port or socket name, or None."""
    if destination.path:
        file_name = PurePosixPath(destination.path).name.lower()
        return next(
            (service for start, service in _SERVICES_BY_SOCKET_NAME.items() if file_name.startswith(start)), None
        )
    return SERVICES_BY_PORT.get(_container_port(destination) or destination.port)


def _identify_service(destination: Destination) -> str | None:
    if destination.container is not None and destination.container.program.service:
        return destination.container.program.service
    if destination.owner is not None and destination.owner.service:
        return destination.owner.service
    if service := _hidden_service(destination):
        return service
    # Packages run each server under its own user, so that user's programs identify it on any port.
    possible_services = {program.service for program in destination.possible_owners}
    if len(possible_services) == 1 and (service := possible_services.pop()):
        return service
    service = _usual_service(destination)
    return None if service == _AMBIGUOUS_SERVICE else service


def _choose_name(destination: Destination, service: str | None) -> str:
    if destination.named_as and not destination.path and not (destination.is_local and service):
        if destination.port in _WEB_PORTS:
            return destination.named_as
        return format_address(destination.named_as, destination.port)
    if service:
        return service.lower().replace(" ", "-")
    if destination.container is not None:
        return f"{destination.container.name}:{destination.container.port}"
    if destination.path:
        return PurePosixPath(destination.path.lstrip("\0")).stem or "socket"
    return format_address("localhost" if is_loopback(destination.host) else destination.host, destination.port)


def mentions_verified_tls(settings: Iterable[str]) -> bool:
    """Return whether arguments or `NAME=VALUE` variables ask for a database's certificate to be verified."""
    return any(_VERIFIED_TLS_SETTINGS.search(setting) for setting in settings)
