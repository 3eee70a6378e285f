"""Finds the password with which the service logs in to a database.

A password is taken only from settings that also name that server and that user, so it goes nowhere else than the
service sends it. Such settings are a connection string, or variables and options whose names differ only in their
last word, such as `DB_HOST`, `DB_USER` and `DB_PASSWORD`.

A password that the user gives goes to the server that its variable names. One that names none applies only while the
service has connected to a single server.
"""

import contextlib
import itertools
import posixpath
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from raftchaos.common.network.address import parse_service, unix_socket_name
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.databases.broker import RedisLogin
from raftchaos.scan.model.settings import DATABASE_PASSWORD_VARIABLE, password_variable

_DEFAULT_PORTS: Final = {CallProtocol.POSTGRESQL: "5432", CallProtocol.MYSQL: "3306", CallProtocol.REDIS: "6379"}
_SERVER_WORDS: Final = {
    CallProtocol.POSTGRESQL: frozenset({"pg", "pgsql", "psql", "postgres", "postgresql", "postgis"}),
    CallProtocol.MYSQL: frozenset({"mysql", "mysql2", "mariadb"}),
    CallProtocol.REDIS: frozenset({"redis", "valkey"}),
}
_DATABASE_WORDS: Final = frozenset({"db", "database", "datasource", "sql", "ecto"})
_FIELD_NAMES: Final = {
    "host": "host_?name|hostaddr|host|server|addr|address|data_source",
    "socket": "unix_?socket|socket_?path|socket",
    "port": "port",
    "user": "user_?name|user_?id|user|uid",
    "password": "password|passwd|pass|pwd",
    "url": "url|uri|dsn",
}
_SETTING_NAME: Final = re.compile(
    "(?P<prefix>.*?)(?:" + "|".join(f"(?P<{field}>{names})" for field, names in _FIELD_NAMES.items()) + ")"
)
_SHELL_VARIABLES: Final = ("PWD", "USER", "USERNAME", "UID", "HOSTNAME")
"""The variables that are named like the parts of a login, but describe the user's shell session."""
_URL: Final = re.compile(r"(?:jdbc:|r2dbc:)?(?P<scheme>[\w+]+)://(?P<rest>\S+)")
_GO_MYSQL_DSN: Final = re.compile(r"(?P<user>[^:]+):(?P<password>.*)@(?:tcp|unix)\((?P<host>[^)]*)\)/.*")
_PAIRS_WITH_SEMICOLONS: Final = re.compile(r"""(?:^|[;:])\s*([A-Za-z_ ]+)=\s*("[^"]*"|'[^']*'|[^;]*)""")
_HOST_WITH_PORT: Final = re.compile(r"(\[.*\]|[^:]*):(\d+)")
_LOCALHOST: Final = frozenset({"localhost", "127.0.0.1", "::1"})
"""The names of one host. Another server may listen on the same port of another loopback address."""
_MAX_SETTING_LENGTH: Final = 2_000
"""The length above which a setting is not taken for a connection string. This bounds the time of the patterns."""

_Fields = dict[str, str]
"""The parts of a login, under the keys of `_FIELD_NAMES`. `kind` has a URL's scheme, or the prefix of the names."""


class Passwords:
    """The passwords that a scan may try."""

    def __init__(
        self,
        settings: Callable[[], Iterable[Mapping[str, str]]],
        passwords_by_database: Mapping[str, str] | None = None,
    ) -> None:
        """Take a function that returns the service's settings, with those first that override the others."""
        self._settings = settings
        self._passwords_by_database = passwords_by_database or {}
        self._servers: dict[str, CallProtocol] = {}

    def note_server(self, dependency: str, protocol: CallProtocol) -> None:
        """Learn of a PostgreSQL or MySQL server that the service uses."""
        self._servers[dependency] = protocol

    def candidates(self, dependency: str, addresses: Sequence[str], user: str) -> list[str | None]:
        """Return a known server's password in the settings and that from the user, or only None if neither exists.

        Args:
            addresses: The addresses under which the settings may name the server. The user knows it by the first.
        """
        servers = dict(self._servers)  # The event loop may add to them meanwhile.
        protocol = servers[dependency]
        has_one_protocol = len(set(servers.values())) == 1
        from_settings = None
        for fields in _logins_in(list(self._settings())):
            # Without a port, settings such as `DB_HOST` fit both a PostgreSQL and a MySQL on that host.
            default_port = _default_port(fields.get("kind", ""), protocol if has_one_protocol else None)
            names_server = any(_names_server(fields, protocol, address, default_port) for address in addresses)
            if names_server and fields.get("user") == user and fields.get("password"):
                from_settings = fields["password"]
                break
        given = self._passwords_by_database.get(password_variable(addresses[0]))
        if not given and len(servers) == 1:
            given = self._passwords_by_database.get(DATABASE_PASSWORD_VARIABLE)
        passwords = dict.fromkeys(password for password in (from_settings, given) if password)
        return [*passwords] or [None]

    def redis_login(self, addresses: Sequence[str]) -> RedisLogin:
        """Return the login of the settings that name a Redis. It has no password if there are none."""
        for fields in _logins_in(list(self._settings())):
            is_for_redis = not _SERVER_WORDS[CallProtocol.REDIS].isdisjoint(re.split("[_+]", fields.get("kind", "")))
            default_port = _DEFAULT_PORTS[CallProtocol.REDIS]
            names_server = any(_names_server(fields, CallProtocol.REDIS, each, default_port) for each in addresses)
            if is_for_redis and names_server and fields.get("password"):
                return RedisLogin(fields.get("user"), fields["password"])
        return RedisLogin()


def settings_in_command(command: Sequence[str]) -> dict[str, str]:
    """Return the options and the assignments of a command, also within a shell script.

    Each word is also listed under its position, since it may be a connection string.
    """
    words = []
    for previous, argument in itertools.pairwise(["", *command]):
        words += _split_words(argument) if re.fullmatch(r"-[a-z]*c", previous) else [argument]
    settings = {}
    for number, (previous, word) in enumerate(itertools.pairwise(["", *words])):
        name, separator, value = word.partition("=")
        if separator and re.fullmatch(r"[\w.-]+", name):
            settings[name] = value
        elif previous.startswith("--") and "=" not in previous:
            settings[previous] = word
        settings[str(number)] = word
    return settings


def _split_words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:  # A quotation mark is not closed.
        return []


def _logins_in(sources: Sequence[Mapping[str, str]]) -> Iterator[_Fields]:
    """Yield the logins in the settings that apply, and then in each source, since the service may load any file."""
    merged: dict[str, str] = {}
    for source in sources:
        for name, value in source.items():
            merged.setdefault(name, value)
    for settings in (merged, *sources):
        relevant = {
            name: value
            for name, value in settings.items()
            if len(value) <= _MAX_SETTING_LENGTH and name not in _SHELL_VARIABLES
        }
        for value in relevant.values():
            yield _parse_connection_string(value)
        for prefix, fields in _group_by_prefix(relevant.items()).items():
            yield {"kind": prefix} | fields | _parse_connection_string(fields.get("url", ""))


def _group_by_prefix(settings: Iterable[tuple[str, str]]) -> dict[str, _Fields]:
    groups: defaultdict[str, _Fields] = defaultdict(dict)
    for name, value in settings:
        match = _SETTING_NAME.fullmatch(re.sub(r"[^a-z\d]+", "_", name.strip().lower()))
        if match is not None and match.lastgroup is not None and value:
            groups[match["prefix"]].setdefault(match.lastgroup, value)
    return groups


def _parse_connection_string(text: str) -> _Fields:
    """Return the fields of a URL, of a list of keywords as in libpq, ADO.NET and PDO, or of a DSN of Go's driver."""
    if url := _URL.fullmatch(text):
        return {"kind": url["scheme"]} | _parse_url(url["rest"])
    if dsn := _GO_MYSQL_DSN.fullmatch(text):
        return {"kind": "mysql"} | dsn.groupdict()
    if "=" not in text:
        return {}
    if ";" in text:
        pairs = [(name, value.strip().strip("\"'")) for name, value in _PAIRS_WITH_SEMICOLONS.findall(text)]
    else:
        pairs = [(name, value) for name, _, value in (word.partition("=") for word in _split_words(text))]
    return {"kind": "database"} | _group_by_prefix(pairs).get("", {})


def _parse_url(without_scheme: str) -> _Fields:
    with contextlib.suppress(ValueError):  # The port or an IPv6 address is malformed.
        url = urlsplit(f"//{without_scheme}")
        parts = {"host": url.hostname, "port": url.port, "user": url.username, "password": url.password}
        fields = {field: unquote(str(value)) for field, value in parts.items() if value}
        return fields | _group_by_prefix(parse_qsl(url.query)).get("", {})
    return {}


def _default_port(kind: str, protocol: CallProtocol | None) -> str | None:
    """Return the port of settings that name none, or None if they may be for another server, such as a mail server.

    Args:
        protocol: The protocol of all of the service's databases, or None if they have several.
    """
    words = set(re.split("[_+]", kind))
    for named_protocol, server_words in _SERVER_WORDS.items():
        if words & server_words:
            return _DEFAULT_PORTS[named_protocol]
    return _DEFAULT_PORTS[protocol] if protocol is not None and words & _DATABASE_WORDS else None


def _names_server(fields: _Fields, protocol: CallProtocol, address: str, default_port: str | None) -> bool:
    host = fields.get("socket") or fields.get("host")
    if host is None:
        return False
    port = fields.get("port") or default_port
    if with_port := _HOST_WITH_PORT.fullmatch(host):
        host, port = with_port.groups()
    if (path := unix_socket_name(address)) is not None:
        # For MySQL's clients, `localhost` means the usual socket. Those of PostgreSQL name the socket's folder.
        if host == "localhost":
            return protocol is CallProtocol.MYSQL and port == _DEFAULT_PORTS[protocol]
        return _without_var(path) in map(_without_var, (host, posixpath.join(host, f".s.PGSQL.{port}")))
    server_host, server_port, _ = parse_service(address)
    host = host.strip("[]").lower()
    is_same_host = host == server_host.lower() or {host, server_host.lower()} <= _LOCALHOST
    return is_same_host and port == str(server_port)


def _without_var(path: str) -> str:
    """Return a path with `/run` in place of `/var/run`, which is a link to it."""
    return re.sub(r"^/var/run/", "/run/", path)
