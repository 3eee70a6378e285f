"""The settings of a peer, merged from its flags and its config file, and validated.

The config file is YAML. Its keys are the names of the flags, plus the peer's proxies:

    name: node-1
    listen: 127.0.0.1:7480
    label: {zone: eu-1}
    proxies:
      - {name: payments, listen: "127.0.0.1:9101", upstream: "127.0.0.1:9001"}

A flag overrides the file, and the file overrides the default.
"""

import hashlib
import ipaddress
import os
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from types import UnionType
from typing import Any, Final, get_args

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.local_data_dirs import PROJECT_SEPARATOR, default_folder
from raftchaos.common.network.address import (
    DEFAULT_API,
    is_host,
    is_loopback,
    is_wildcard,
    parse_address,
    parse_port_range,
    parse_service,
)
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system import portability
from raftchaos.common.system.files import absolute_path, read_text
lazy from raftchaos.analytics.results.recorded_metrics import parse_objectives
lazy from raftchaos.common.node_selection import NODE_LABEL, peer_name_of
lazy from raftchaos.common.schema.errors import Origin, Problems, format_value
lazy from raftchaos.common.schema.names import LABEL_RULE, NAME_RULE, PROXY_NAME_RULE, is_label, is_name, is_proxy_name
lazy from raftchaos.common.schema.violations import DuplicateName, InvalidValue, UnknownField, Violation, WrongType
lazy from raftchaos.common.schema.yaml_loader import read_yaml
lazy from raftchaos.monitoring.notifiers.config import NotifierSettings, check_notifiers, notifier_settings

_OPTIONAL_PROXY_KEYS: Final = "certificate", "key", "ca", "clientCertificate", "tls", "cluster"
# A certificate is renewed halfway through its lifetime, so it stays valid through three days of cluster downtime.
_DEFAULT_CERTIFICATE_SECONDS: Final = 7 * 24 * 3600.0
# The lifetime is capped because clients accept a removed peer's certificate until it expires.
_MAX_CERTIFICATE_SECONDS: Final = 30 * 24 * 3600.0
# This is long enough to make it infeasible to choose a path with the digest of another project.
_PROJECT_DIGEST_DIGITS: Final = 16

DEFAULT_RAFT_LISTEN: Final = "127.0.0.1:7481"
TOXIPROXY_TOKEN_VARIABLE: Final = "TOXIPROXY_AUTH_TOKEN"
LOG_LEVELS: Final = ("debug", "info", "warning", "error")
LOG_FORMATS: Final = ("console", "json")


@dataclass(frozen=True, slots=True)
class PeerSettings:
    """The complete, validated settings of a peer.

    Each field except `toxiproxy_token` has a flag and a config key of the same name. Addresses have the form
    `HOST:PORT`.
    """

    name: str
    data_dir: Path
    listen: str = DEFAULT_API
    raft_listen: str = DEFAULT_RAFT_LISTEN
    advertise: str | None = None
    """The host at which other peers reach this one. The default is the host of `listen`."""
    label: dict[str, str] = field(default_factory=dict)
    """The peer's labels, such as `{"zone": "eu-1"}`. The name is singular to match the `--label` flag."""
    objective: dict[str, float] = field(default_factory=dict)
    """The upper limits with which insights compare forecasts, by metric, such as `{"latency_p95": 300}`."""
    environment: str = ""
    """If set, the peer accepts only experiments that name this environment."""
    join: tuple[str, ...] = ()
    """The API addresses of existing peers, which this peer asks in turn to admit it to their cluster."""
    insecure: bool = False
    """Whether to run without TLS and authentication."""
    proxies: tuple[tuple[str, ...], ...] = ()
    """One tuple for each proxy: its name, listen address and upstream, then the values of `_OPTIONAL_PROXY_KEYS`.

    A value that is not set is an empty string.
    """
    log_level: str = "info"
    observer: bool = False
    """Whether the peer is never promoted to a voter automatically."""
    voters: int | None = None
    """The number of voters that the cluster wants, if this peer founds it. None stands for the default."""
    token_file: Path | None = None
    """The file that holds the token for joining a cluster. It is not needed if `RAFTCHAOS_JOIN_TOKEN` is set."""
    kubernetes_auth: bool = False
    """Whether this pod joins with its service account, and as a voter accepts the service accounts of other pods."""
    tls_cert: Path | None = None
    """A user-supplied certificate, which requires `tls_key` and `tls_ca`. If set, the cluster creates no CA."""
    tls_key: Path | None = None
    tls_ca: Path | None = None
    certificate_seconds: float = _DEFAULT_CERTIFICATE_SECONDS
    """The lifetime of the certificates that this peer signs."""
    metrics_allow: tuple[str, ...] = ()
    """The networks (in CIDR notation) from which /metrics and the scrape targets can be read without a token."""
    toxiproxy_listen: str | None = None
    """The address of the API that emulates Toxiproxy, or None to disable that API."""
    toxiproxy_open: bool = False
    """Whether this API may listen beyond loopback without a token, as Toxiproxy's does."""
    toxiproxy_config: Path | None = None
    """A file with the proxies that this API has from the start, in the format of Toxiproxy's `-config`."""
    toxiproxy_token: str = field(default="", repr=False)
    """The bearer token that this API requires, or empty for none. Like Toxiproxy, the peer reads it from a variable."""
    plugins: Path | None = None
    """The directory of executables that experiments may use as faults and probes, or None to allow none."""
    secrets: Path | None = None
    """The directory of secrets for probes and loads, if it is not the default one. See `secret_dir`."""
    probe_link_local: bool = False
    """Whether probes and proxy faults may reach link-local addresses, which include cloud metadata services."""
    log_format: str = "console"
    notifiers: "tuple[NotifierSettings, ...]" = ()
    """The receivers, such as webhooks, to which this peer sends notifications while it is the Raft leader."""

    @property
    def secret_dir(self) -> Path:
        """The directory of secrets for probes and loads. Each subdirectory holds the secrets for one host."""
        return self.secrets or self.data_dir / "secrets"

    @property
    def proxy_socket(self) -> Path:
        """The control socket of the proxy process."""
        return self.data_dir / "proxy"

    @property
    def own_ports(self) -> frozenset[int]:
        """The ports on which the peer listens. It never connects to these ports on behalf of an API caller."""
        addresses = (self.listen, self.raft_listen, self.toxiproxy_listen)
        return frozenset(parse_address(address, any_port=True)[1] for address in addresses if address)


def _value_type(annotation: Any) -> Any:
    """Return the type of a setting that is given: `Path` for `Path | None`."""
    return get_args(annotation)[0] if isinstance(annotation, UnionType) else annotation


_TYPES_BY_KEY: Final = {
    setting.name.replace("_", "-"): _value_type(setting.type)
    for setting in fields(PeerSettings)
    if setting.name != "toxiproxy_token"
}
SETTING_KEYS: Final = tuple(_TYPES_BY_KEY)


def load_settings(config_file: Path | None, flags: Mapping[str, Any] | None = None) -> PeerSettings:
    """Return the settings of the peer that has this config file, if any. Raises as `read_config` does."""
    return peer_settings(flags or {}, None if config_file is None else read_config(config_file), config_file)


def peer_settings(
    flags: Mapping[str, Any], config: Mapping[str, Any] | None = None, config_file: Path | None = None
) -> PeerSettings:
    """Merge a peer's flags and config file into validated settings.

    Both mappings are keyed by flag name. Values that are None or empty count as not given.

    A peer that has a `config_file` and listens only on loopback belongs to a project, and `raftchaos run` may start it
    unasked. Its default data directory depends on the file's path, so that it shares no proxies, tasks or secrets with
    another project or with the user's own peer. Any other peer keeps its directory when its file is moved.

    Raises:
        UsageError: A value is invalid.
    """
    entries = (*(config or {}).items(), *flags.items())
    values = {key: value for key, value in entries if value not in (None, "", (), [])}
    values["toxiproxy-token"] = os.environ.get(TOXIPROXY_TOKEN_VARIABLE, "")
    kubernetes_node = _parse_labels(values.get("label", {})).get(NODE_LABEL)
    if kubernetes_node and values.get("kubernetes-auth") and values.get("observer"):
        values.setdefault("name", peer_name_of(kubernetes_node))  # The voters admit it under no other name.
    name = values.setdefault("name", default_name())
    check_name(name, "--name")
    # Compute the default directory only when needed, because doing so fails for a user without a home directory.
    if "data-dir" not in values:
        api_host, _ = parse_address(values.get("listen", DEFAULT_API), what="--listen")
        values["data-dir"] = default_data_dir(name, config_file if is_loopback(api_host) else None)
    converters: dict[str, Callable[[Any], object]] = {
        **{key: absolute_path for key, value_type in _TYPES_BY_KEY.items() if value_type is Path},
        "join": split_addresses,
        "label": _parse_labels,
        "objective": parse_objectives,
        "proxies": _parse_proxies,
        "metrics-allow": tuple,
        "notifiers": notifier_settings,
    }
    converted = {key: converters[key](value) if key in converters else value for key, value in values.items()}
    settings = PeerSettings(**{key.replace("-", "_"): value for key, value in converted.items()})  # type: ignore[arg-type]
    _check_settings(settings)
    return settings


def _check_settings(settings: PeerSettings) -> None:
    api_address = parse_address(settings.listen, what="--listen")
    raft_address = parse_address(settings.raft_listen, what="--raft-listen")
    if api_address == raft_address:
        raise UsageError(f"--listen and --raft-listen are both {settings.listen}, but they need different ports")
    if settings.environment:
        check_name(settings.environment, "--environment")
    for address in settings.join:
        parse_address(address, what="--join")
    if settings.voters is not None and not (
        isinstance(settings.voters, int) and settings.voters in limits.VOTER_COUNTS
    ):
        raise UsageError(f"found {settings.voters!r} as the number of voters, expected 3, 5 or 7")
    if settings.log_level not in LOG_LEVELS:
        raise UsageError(f"found the log level {settings.log_level!r}, expected one of {', '.join(LOG_LEVELS)}")
    if settings.log_format not in LOG_FORMATS:
        raise UsageError(f"found the log format {settings.log_format!r}, expected {' or '.join(LOG_FORMATS)}")
    if settings.advertise is not None and not is_host(settings.advertise):
        raise UsageError(
            f"found {settings.advertise!r} for --advertise, expected a host name or an address without a port"
        )
    for flag, (host, _) in (("--listen", api_address), ("--raft-listen", raft_address)):
        if settings.advertise is None and is_wildcard(host):
            raise UsageError(
                f"{flag} {host} accepts connections on every address, but other peers need a single one",
                hint="add --advertise HOST: the name or address at which other peers reach this machine",
            )
    _check_identity(settings)
    _check_toxiproxy(settings)
    if not portability.IS_LINUX:
        _check_serves_only_own_user(settings)
    if len(settings.proxies) > limits.MAX_PROXIES:
        raise UsageError(f"found {len(settings.proxies)} proxies, expected at most {limits.MAX_PROXIES}")


def _check_serves_only_own_user(settings: PeerSettings) -> None:
    """Refuse the settings that let other users or machines call a peer that has no sandbox."""
    addresses = [("--listen", settings.listen), ("--raft-listen", settings.raft_listen)]
    addresses += [("--join", address) for address in settings.join]
    opening_options = [f"{flag} {address}" for flag, address in addresses if not is_loopback(parse_address(address)[0])]
    unauthenticated_access = {
        "--insecure": settings.insecure,
        "--toxiproxy-listen": settings.toxiproxy_listen,
        "--metrics-allow": settings.metrics_allow,
    }
    opening_options += [flag for flag, value in unauthenticated_access.items() if value]
    if opening_options:
        raise UsageError(
            f"found {', '.join(opening_options)}, but this peer may serve only its own user on loopback, because the "
            "sandbox needs Linux",
            hint="leave that out, or run the peer in a Linux container or virtual machine",
        )


def _check_toxiproxy(settings: PeerSettings) -> None:
    if settings.toxiproxy_listen is None:
        if settings.toxiproxy_config is not None:
            raise UsageError("found --toxiproxy-config without an address for the API", hint="add --toxiproxy-listen")
        return
    host, _ = parse_address(settings.toxiproxy_listen, what="--toxiproxy-listen")
    if settings.toxiproxy_listen in (settings.listen, settings.raft_listen):
        raise UsageError(
            f"--toxiproxy-listen {settings.toxiproxy_listen} is already used by another option; it needs a separate "
            "port"
        )
    token = settings.toxiproxy_token
    if not token.isprintable() or token != token.strip():
        raise UsageError(
            f"found a control character or a surrounding space in {TOXIPROXY_TOKEN_VARIABLE}, expected a token that "
            "clients can send in a header",
            hint="if the value comes from a file, remove its final line break",
        )
    if not (token or settings.toxiproxy_open or settings.insecure or is_loopback(host)):
        raise UsageError(
            f"found the host {host} for --toxiproxy-listen, expected a loopback address such as 127.0.0.1",
            hint=f"to expose this API to other machines, set {TOXIPROXY_TOKEN_VARIABLE} to a token for its clients",
        )


def split_addresses(value: str | Sequence[str]) -> tuple[str, ...]:
    """Return the addresses in a string or in several. Each string may hold several addresses, separated by commas."""
    text = value if isinstance(value, str) else ",".join(value)
    return tuple(address.strip() for address in text.split(","))


def _parse_proxies(proxies: list[dict[str, str]]) -> tuple[tuple[str, ...], ...]:
    return tuple(
        (proxy["name"], proxy["listen"], proxy["upstream"], *(proxy.get(key, "") for key in _OPTIONAL_PROXY_KEYS))
        for proxy in proxies
    )


def _check_identity(settings: PeerSettings) -> None:
    """Check the settings for TLS certificates and for unauthenticated access to /metrics."""
    tls_files = (settings.tls_cert, settings.tls_key, settings.tls_ca)
    if any(tls_files) and not all(tls_files):
        raise UsageError("--tls-cert, --tls-key and --tls-ca must be given together")
    if any(tls_files) and settings.insecure:
        raise UsageError("--tls-cert and --insecure cannot be used together")
    if settings.kubernetes_auth and (any(tls_files) or settings.insecure):
        raise UsageError("--kubernetes-auth needs the cluster's own CA, so it excludes --tls-cert and --insecure")
    if settings.kubernetes_auth and not settings.join:
        raise UsageError("found --kubernetes-auth without --join", hint="add --join with the Service of the voters")
    if not 1 <= settings.certificate_seconds <= _MAX_CERTIFICATE_SECONDS:
        raise UsageError(
            f"found certificate-seconds {settings.certificate_seconds:g}, expected 1 to {_MAX_CERTIFICATE_SECONDS:g}"
        )
    for network in settings.metrics_allow:
        try:
            ipaddress.ip_network(network, strict=False)
        except ValueError:
            raise UsageError(f"found {network!r} for --metrics-allow, expected a network such as 10.0.0.0/8") from None


def default_name() -> str:
    """Return the default name of a peer, which is derived from the host name."""
    return sanitize_name(socket.gethostname().partition(".")[0]) or "node-1"


def default_data_dir(name: str, project_config: Path | None = None) -> Path:
    """Return the default data directory of a peer, which lies in the user's XDG state directory.

    The folder is `NAME`, or `NAME@DIGEST` for the peer of a project, with a digest of the path of `project_config`.

    Raises:
        HostEnvironmentError: The user has no home directory.
    """
    folder_name = name
    if project_config is not None:
        digest = hashlib.sha256(os.fsencode(os.path.realpath(project_config))).hexdigest()
        folder_name += f"{PROJECT_SEPARATOR}{digest[:_PROJECT_DIGEST_DIGITS]}"
    return default_folder() / folder_name


def read_config(path: Path) -> dict[str, Any]:
    """Read a config file, and check its keys, the types of its values, and its proxies.

    Raises:
        UsageError: The file cannot be read.
        InvalidDocument: The content is invalid. The error lists every problem with its line.
    """
    return parse_config(read_text(path), path)


def parse_config(text: str, path: Path) -> dict[str, Any]:
    """Return the settings in the text of a config file. Raises like `read_config`."""
    problems = Problems()
    documents = read_yaml(text, str(path), problems, SETTING_KEYS)
    _raise_config_problems(problems)
    if not documents:
        return {}
    if len(documents) > 1:
        raise UsageError(f"found {len(documents)} documents in {path}, expected one mapping of settings")
    origin = documents[0].origin
    data: dict[str, Any] = {}
    violation = WrongType("a mapping of settings, such as `name: node-1`")
    if not isinstance(documents[0].data, dict):
        problems.add(origin, (), "no mapping", violation)
    elif documents[0].data and documents[0].data.keys().isdisjoint(SETTING_KEYS):
        # The keys are not quoted, because a link may have led to an unrelated file that holds a secret.
        problems.add(origin, (), "no known setting", violation)
    else:
        data = documents[0].as_typed(_holds_text)
        _check_keys(data, origin, problems)
    _raise_config_problems(problems)
    return data


def _holds_text(path: tuple[str | int, ...]) -> bool:
    """Return whether the value at a path of the config file is text, even if it looks like a number."""
    key = str(path[0])
    if str(path[-1]).endswith("listen"):
        return False  # A number is a port without a host, which is best reported with its line.
    return key in ("label", "proxies", "notifiers") or _TYPES_BY_KEY.get(key) in (str, Path)


def _raise_config_problems(problems: Problems) -> None:
    """Raise InvalidDocument if there are problems. The hint refers to peer settings instead of experiments."""
    try:
        problems.raise_if_any()
    except InvalidDocument as error:
        hint = InspectWith("raftchaos peer --help", "the settings", advice="correct the file")
        raise InvalidDocument(error.message, hint=hint, details=error.details) from None


def _check_keys(data: Mapping[str, Any], origin: Origin, problems: Problems) -> None:
    for key, value in data.items():
        if key not in SETTING_KEYS:
            problems.add(origin, (key,), "an unknown setting", UnknownField(tuple(SETTING_KEYS)), word=key)
        elif _TYPES_BY_KEY[key] in (str, Path) and not isinstance(value, str):
            problems.add(origin, (key,), format_value(value), WrongType("a string"))
        elif _TYPES_BY_KEY[key] is bool and not isinstance(value, bool):
            problems.add(origin, (key,), format_value(value), WrongType("true or false"))
        elif _TYPES_BY_KEY[key] is float and (isinstance(value, bool) or not isinstance(value, int | float)):
            problems.add(origin, (key,), format_value(value), WrongType("a number of seconds"))
        elif key == "join" and not (isinstance(value, str) or _is_list_of_strings(value)):
            problems.add(origin, (key,), format_value(value), WrongType("HOST:PORT, or a list of such addresses"))
        elif key == "metrics-allow" and not _is_list_of_strings(value):
            problems.add(origin, (key,), format_value(value), WrongType("a list of networks"))
        elif key == "label" and not isinstance(value, dict | list):
            problems.add(origin, (key,), format_value(value), WrongType("a mapping such as {zone: eu-1}"))
        elif key == "objective" and not isinstance(value, dict | list):
            problems.add(origin, (key,), format_value(value), WrongType("a mapping such as {latency_p95: 300}"))
        elif key == "proxies":
            _check_proxies(value, origin, problems)
        elif key == "notifiers":
            check_notifiers(value, origin, problems)


def _is_list_of_strings(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(entry, str) for entry in value)


def _check_proxies(value: object, origin: Origin, problems: Problems) -> None:
    required_keys = "name", "listen", "upstream"
    if not isinstance(value, list):
        problems.add(origin, ("proxies",), format_value(value), WrongType("a list of {name, listen, upstream}"))
        return
    used_names: set[str] = set()
    for index, proxy in enumerate(value):
        proxy_path = ("proxies", index)
        if not isinstance(proxy, dict):
            problems.add(origin, proxy_path, format_value(proxy), WrongType("{name, listen, upstream}"))
            continue
        known_keys = (*required_keys, *_OPTIONAL_PROXY_KEYS)
        for key in proxy.keys() - set(known_keys):
            problems.add(origin, (*proxy_path, key), "an unknown field", UnknownField(known_keys), word=key)
        for key in (*required_keys, *(proxy.keys() & set(_OPTIONAL_PROXY_KEYS))):
            text = proxy.get(key)
            # Optional values may be any string, except that a nonempty `cluster` must be a port range.
            is_free_text = key in _OPTIONAL_PROXY_KEYS and not (key == "cluster" and text)
            if isinstance(text, str) and is_free_text:
                continue
            if not isinstance(text, str):
                problems.add(origin, (*proxy_path, key), format_value(text), WrongType("a string"))
            elif key == "name" and not is_proxy_name(text):
                problems.add(origin, (*proxy_path, key), format_value(text), InvalidValue(PROXY_NAME_RULE))
            elif key == "name" and text in used_names:
                problems.add(origin, (*proxy_path, key), f"{text} again", DuplicateName("each name once"))
            elif key == "name":
                used_names.add(text)
            elif violation := _validate_address(key, text):
                problems.add(origin, (*proxy_path, key), format_value(text), violation)


def _validate_address(key: str, text: str) -> Violation | None:
    try:
        if key == "upstream":
            parse_service(text, what=key)
        elif key == "cluster":
            parse_port_range(text, what=key)
        else:
            parse_address(text, what=key, any_port=True)
    except UsageError as error:
        return InvalidValue(error.details["expected"])
    return None


def _parse_labels(labels: Mapping[str, Any] | list[Any] | tuple[Any, ...]) -> dict[str, str]:
    """Parse labels from a mapping or from a list of `KEY=VALUE` strings."""
    if isinstance(labels, Mapping):
        pairs = list(labels.items())
    else:
        pairs = []
        for text in labels:
            key, equals_sign, value = str(text).partition("=")
            if not equals_sign:
                raise UsageError(f"found the label {text!r}, expected KEY=VALUE, for example zone=eu-1")
            pairs.append((key, value))
    if len(pairs) > limits.MAX_LABELS:
        raise UsageError(f"found {len(pairs)} labels, expected at most {limits.MAX_LABELS}")
    for key, value in pairs:
        for part in (key, value):
            if not isinstance(part, str):  # YAML parses an unquoted 1 as a number.
                raise UsageError(f"found {part!r} in the label {key}={value}, expected a string in quotes")
            if not is_label(part):
                raise UsageError(f"found {part!r} in the label {key}={value}, expected {LABEL_RULE}")
    return dict(pairs)


def check_name(name: str, flag: str) -> None:
    """Raise `UsageError` if a name is not valid for a peer or an environment."""
    if not is_name(name):
        raise UsageError(f"found {name!r} for {flag}, expected {NAME_RULE}", hint="for example --name node-1")


def join_command(token: str, address: str) -> str:
    """Return the shell command that starts a new peer and makes it join the cluster of the peer at `address`."""
    command = f"RAFTCHAOS_JOIN_TOKEN={token} raftchaos peer --join {address}"
    if is_loopback(parse_address(address, what="the address of a peer")[0]):
        return command
    return f"{command} --listen HOST:7480 --raft-listen HOST:7481"
