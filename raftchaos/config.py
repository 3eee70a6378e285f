"""A peer's settings: flags and the config file, checked and merged.

The config file is YAML with the names of the flags, and the peer's proxies:

    name: node-1
    listen: 127.0.0.1:7480
    label: {zone: eu-1}
    proxies:
      - {name: payments, listen: "127.0.0.1:9101", upstream: "127.0.0.1:9001"}

A flag wins over the file, and the file over the default.
"""

from __future__ import annotations

import ipaddress
import os
import re
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from raftchaos import limits
from raftchaos.address import DEFAULT_API, is_host, is_loopback, is_wildcard, parse_address, parse_ports, parse_service
from raftchaos.errors import InvalidDocument, UsageError
from raftchaos.files import absolute, read_text
from raftchaos.hints import InspectWith

if TYPE_CHECKING:
    from raftchaos.model.notifiers import NotifierSettings
    from raftchaos.model.problems import Origin, Problems
    from raftchaos.model.violations import Violation

_OPTIONAL: Final = "certificate", "key", "ca", "clientCertificate", "tls", "cluster"
_CERTIFICATE: Final = 7 * 24 * 3600.0  # renewed when half of it is over: a cluster may be down for three days
_CERTIFICATE_LONGEST: Final = 30 * 24 * 3600.0  # callers take that of a removed node until it ends

DEFAULT_RAFT_LISTEN: Final = "127.0.0.1:7481"
LOG_LEVELS: Final = ("debug", "info", "warning", "error")
LOG_FORMATS: Final = ("console", "json")


@dataclass(frozen=True, slots=True)
class PeerSettings:
    """All settings of a peer, complete and checked; its flag and its key in the config file have the name of the field.
    Addresses are `HOST:PORT`."""

    name: str
    data_dir: Path
    listen: str = DEFAULT_API
    raft_listen: str = DEFAULT_RAFT_LISTEN
    advertise: str | None = None
    label: dict[str, str] = field(default_factory=dict)
    environment: str = ""
    """It takes experiments that say this environment only; empty: all."""
    join: str | None = None
    insecure: bool = False
    proxies: tuple[tuple[str, ...], ...] = ()
    """Name, address to listen on, that of the service, paths of `TlsFiles`, ports of a cluster; empty for none."""
    log_level: str = "info"
    observer: bool = False
    """A new peer asks to receive the log, but not to vote."""
    token_file: Path | None = None
    """Where the join token is, if not in the environment."""
    tls_cert: Path | None = None
    """The user's own certificate, key and CA, all or none: the cluster then makes no CA."""
    tls_key: Path | None = None
    tls_ca: Path | None = None
    certificate_seconds: float = _CERTIFICATE
    """How long a certificate that this peer signs is valid."""
    metrics_allow: tuple[str, ...] = ()
    """Networks (CIDR) from which /metrics needs no token."""
    toxiproxy_listen: str | None = None
    """Where it answers toxiproxy's API; None: nowhere."""
    plugins: Path | None = None
    """Folder of the executables that experiments may use as faults and probes; None allows none."""
    secrets: Path | None = None
    """Folder with one for each host, which has the secrets that requests of probes to this host may carry."""
    probe_link_local: bool = False
    """Probes may reach link-local addresses, and with them the metadata of a cloud."""
    log_format: str = "console"
    notifiers: tuple[NotifierSettings, ...] = ()
    """Receivers of its notices while it leads."""

    @property
    def own_ports(self) -> frozenset[int]:
        """Those on which the peer itself serves: nothing that it does for others connects to them."""
        own = (self.listen, self.raft_listen, self.toxiproxy_listen)
        return frozenset(parse_address(address, any_port=True)[1] for address in own if address)


_KINDS: Final = {one.name.replace("_", "-"): str(one.type) for one in fields(PeerSettings)}
KEYS: Final = tuple(_KINDS)


def peer_settings(flags: Mapping[str, Any], config: Mapping[str, Any] | None = None) -> PeerSettings:
    """The settings of a peer from its flags and its config file; both have the names of the flags as keys.

    What is None or empty was not given. Raises `UsageError` that names the wrong value.
    """
    from raftchaos.model.notifiers import notifier_settings

    both = (*(config or {}).items(), *flags.items())
    said = {key: value for key, value in both if value not in (None, "", (), [])}
    name = said.setdefault("name", default_name())
    check_name(name, "--name")
    if "data-dir" not in said:  # a user without a home has no default
        said["data-dir"] = default_data_dir(name)
    reads: dict[str, Callable[[Any], object]] = {
        **{key: absolute for key, kind in _KINDS.items() if kind.startswith("Path")},
        "label": _labels,
        "proxies": _proxies,
        "metrics-allow": tuple,
        "notifiers": notifier_settings,
    }
    read = {key: reads[key](value) if key in reads else value for key, value in said.items()}
    settings = PeerSettings(**{key.replace("-", "_"): value for key, value in read.items()})  # type: ignore[arg-type]
    _check(settings)
    return settings


def _check(settings: PeerSettings) -> None:
    listen = parse_address(settings.listen, what="--listen")
    raft = parse_address(settings.raft_listen, what="--raft-listen")
    if listen == raft:
        raise UsageError(f"--listen and --raft-listen are both {settings.listen}, expected two ports")
    if settings.environment:
        check_name(settings.environment, "--environment")
    if settings.join is not None:
        parse_address(settings.join, what="--join")
    if settings.log_level not in LOG_LEVELS:
        raise UsageError(f"found the log level {settings.log_level!r}, expected one of {', '.join(LOG_LEVELS)}")
    if settings.log_format not in LOG_FORMATS:
        raise UsageError(f"found the log format {settings.log_format!r}, expected {' or '.join(LOG_FORMATS)}")
    if settings.advertise is not None and not is_host(settings.advertise):
        raise UsageError(
            f"found {settings.advertise!r} for --advertise, expected a host name or an address without a port"
        )
    for flag, (host, _) in (("--listen", listen), ("--raft-listen", raft)):
        if settings.advertise is None and is_wildcard(host):
            raise UsageError(
                f"{flag} {host} accepts connections on every address, but other peers need a single one",
                hint="add --advertise HOST: this machine's name or address as the other peers reach it",
            )
    _check_identity(settings)
    _check_toxiproxy(settings)
    if len(settings.proxies) > limits.PROXIES:
        raise UsageError(f"found {len(settings.proxies)} proxies, expected at most {limits.PROXIES}")


def _check_toxiproxy(settings: PeerSettings) -> None:
    if settings.toxiproxy_listen is None:
        return
    host, _ = parse_address(settings.toxiproxy_listen, what="--toxiproxy-listen")
    if settings.toxiproxy_listen in (settings.listen, settings.raft_listen):
        raise UsageError(
            f"--toxiproxy-listen {settings.toxiproxy_listen} is also another option's address, expected a separate port"
        )
    if not settings.insecure and not is_loopback(host):
        raise UsageError(
            f"found the host {host} for --toxiproxy-listen, expected a loopback address such as 127.0.0.1",
            hint="this API has no authentication: only with --insecure may other machines reach it",
        )


def _proxies(said: list[dict[str, str]]) -> tuple[tuple[str, ...], ...]:
    return tuple((p["name"], p["listen"], p["upstream"], *(p.get(key, "") for key in _OPTIONAL)) for p in said)


def _check_identity(settings: PeerSettings) -> None:
    own = (settings.tls_cert, settings.tls_key, settings.tls_ca)
    if any(own) and not all(own):
        raise UsageError("found some of --tls-cert, --tls-key and --tls-ca, expected all of them or none")
    if any(own) and settings.insecure:
        raise UsageError("found --tls-cert and --insecure, expected one of them")
    if not 1 <= settings.certificate_seconds <= _CERTIFICATE_LONGEST:
        raise UsageError(
            f"found certificate-seconds {settings.certificate_seconds:g}, expected 1 to {_CERTIFICATE_LONGEST:g}"
        )
    for text in settings.metrics_allow:
        try:
            ipaddress.ip_network(text, strict=False)
        except ValueError:
            raise UsageError(f"found {text!r} for --metrics-allow, expected a network such as 10.0.0.0/8") from None


def default_name() -> str:
    """The default name of a peer: the host's name, as far as it is valid."""
    return name_from(socket.gethostname().partition(".")[0]) or "node-1"


def name_from(text: str) -> str:
    """What a valid name can keep of a text; may be empty."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[: limits.NAME].strip("-")


def default_data_dir(name: str) -> Path:
    """The default data directory of a peer: a folder with its name in the user's state directory. Raises
    MachineUnusable if the user has none."""
    state = os.environ.get("XDG_STATE_HOME") or "~/.local/state"
    return absolute(state) / "raftchaos" / name


def data_dir_here() -> Path:
    """The data directory of this user's peer on this machine: the only one, else that of the peer with the host's name.
    Raises UsageError if that does not identify one."""
    own = default_data_dir(default_name())
    found = sorted(path for path in own.parent.glob("*") if path.is_dir())
    if len(found) == 1 or own in found:
        return own if own in found else found[0]
    names = ", ".join(path.name for path in found)
    raise UsageError(
        f"found {f'the peers {names}' if found else 'no peer'} in {own.parent}, expected one",
        hint=f"give the peer's folder{f', such as --data-dir {found[0]}' if found else ' with --data-dir'}",
    )


def read_config(path: Path) -> dict[str, Any]:
    """The content of a config file, checked: known keys, each of its kind, proxies complete.

    Raises `UsageError` if the file cannot be read and `InvalidDocument` with every problem, each with its line.
    """
    from raftchaos.model.problems import Problems
    from raftchaos.model.violations import WrongType
    from raftchaos.model.yaml_text import read_yaml

    problems = Problems()
    documents = read_yaml(read_text(path), str(path), problems)
    _tell(problems)
    if not documents:
        return {}
    if len(documents) > 1:
        raise UsageError(f"found {len(documents)} documents in {path}, expected one mapping of settings")
    origin = documents[0].origin
    data: dict[str, Any] = {}
    if isinstance(documents[0].data, dict):
        data = documents[0].data
        _check_keys(data, origin, problems)
    else:
        problems.add(origin, (), "no mapping", WrongType("a mapping of settings, such as `name: node-1`"))
    _tell(problems)
    return data


def _tell(problems: Problems) -> None:
    """Raises InvalidDocument with all problems; its own hint is about experiments."""
    try:
        problems.raise_if_any()
    except InvalidDocument as error:
        hint = InspectWith("raftchaos peer --help", "the settings", advice="correct the file")
        raise InvalidDocument(error.message, hint=hint, details=error.details) from None


def _check_keys(data: Mapping[str, Any], origin: Origin, problems: Problems) -> None:
    from raftchaos.model.notifiers import check_notifiers
    from raftchaos.model.problems import shown
    from raftchaos.model.violations import UnknownField, WrongType

    for key, value in data.items():
        if key not in KEYS:
            problems.add(origin, (key,), "an unknown setting", UnknownField(tuple(KEYS)), word=key)
        elif _KINDS[key].startswith(("str", "Path", "Literal")) and not isinstance(value, str):
            problems.add(origin, (key,), shown(value), WrongType("a text"))
        elif _KINDS[key] == "bool" and not isinstance(value, bool):
            problems.add(origin, (key,), shown(value), WrongType("true or false"))
        elif _KINDS[key] == "float" and (isinstance(value, bool) or not isinstance(value, int | float)):
            problems.add(origin, (key,), shown(value), WrongType("a number of seconds"))
        elif key == "metrics-allow" and not (isinstance(value, list) and all(isinstance(one, str) for one in value)):
            problems.add(origin, (key,), shown(value), WrongType("a list of networks"))
        elif key == "label" and not isinstance(value, dict | list):
            problems.add(origin, (key,), shown(value), WrongType("a mapping such as {zone: eu-1}"))
        elif key == "proxies":
            _check_proxies(value, origin, problems)
        elif key == "notifiers":
            check_notifiers(value, origin, problems)


def _check_proxies(value: object, origin: Origin, problems: Problems) -> None:
    from raftchaos.model.names import PROXY_NAME_RULE, is_proxy_name
    from raftchaos.model.problems import shown
    from raftchaos.model.violations import DuplicateName, InvalidValue, UnknownField, WrongType

    fields = "name", "listen", "upstream"
    if not isinstance(value, list):
        problems.add(origin, ("proxies",), shown(value), WrongType("a list of {name, listen, upstream}"))
        return
    taken: set[str] = set()
    for number, proxy in enumerate(value):
        here = ("proxies", number)
        if not isinstance(proxy, dict):
            problems.add(origin, here, shown(proxy), WrongType("{name, listen, upstream}"))
            continue
        known = (*fields, *_OPTIONAL)
        for key in proxy.keys() - set(known):
            problems.add(origin, (*here, key), "an unknown field", UnknownField(known), word=key)
        for key in (*fields, *(proxy.keys() & set(_OPTIONAL))):
            text = proxy.get(key)
            if isinstance(text, str) and key in _OPTIONAL and not (key == "cluster" and text):
                continue
            if not isinstance(text, str):
                problems.add(origin, (*here, key), shown(text), WrongType("a text"))
            elif key == "name" and not is_proxy_name(text):
                problems.add(origin, (*here, key), shown(text), InvalidValue(PROXY_NAME_RULE))
            elif key == "name" and text in taken:
                problems.add(origin, (*here, key), f"{text} again", DuplicateName("each name once"))
            elif key == "name":
                taken.add(text)
            elif violation := _validate_address(key, text):
                problems.add(origin, (*here, key), shown(text), violation)


def _validate_address(key: str, text: str) -> Violation | None:
    from raftchaos.model.violations import InvalidValue

    try:
        if key == "upstream":
            parse_service(text, what=key)
        elif key == "cluster":
            parse_ports(text, what=key)
        else:
            parse_address(text, what=key, any_port=True)
    except UsageError as error:
        return InvalidValue(error.details["expected"])
    return None


def _labels(said: Mapping[str, Any] | list[Any] | tuple[Any, ...]) -> dict[str, str]:
    """Labels from a mapping or from `KEY=VALUE` words."""
    from raftchaos.model.names import LABEL_RULE, is_label

    if isinstance(said, Mapping):
        pairs = list(said.items())
    else:
        pairs = [str(text).partition("=")[::2] for text in said]
        for text in said:
            if "=" not in str(text):
                raise UsageError(f"found the label {text!r}, expected KEY=VALUE, for example zone=eu-1")
    if len(pairs) > limits.LABELS:
        raise UsageError(f"found {len(pairs)} labels, expected at most {limits.LABELS}")
    for key, value in pairs:
        for part in (key, value):
            if not isinstance(part, str):  # YAML reads 1 as a number
                raise UsageError(f"found {part!r} in the label {key}={value}, expected a text, in quotes")
            if not is_label(part):
                raise UsageError(f"found {part!r} in the label {key}={value}, expected {LABEL_RULE}")
    return dict(pairs)


def check_name(name: str, what: str) -> None:
    """Raises `UsageError` if this is not a valid name of a peer or an environment; `what` names the flag."""
    from raftchaos.model.names import NAME_RULE, is_name

    if not is_name(name):
        raise UsageError(f"found {name!r} for {what}, expected {NAME_RULE}", hint="for example --name node-1")


def join_command(token: str, address: str) -> str:
    """The command to type on another machine, so that a peer there joins at this API address."""
    words = f"RAFTCHAOS_JOIN_TOKEN={token} raftchaos peer --join {address}"
    if is_loopback(parse_address(address, what="the address of a peer")[0]):
        return words
    return f"{words} --listen HOST:7480 --raft-listen HOST:7481"
