"""The `notifiers` section of a peer's configuration file, which lists the receivers of important events.

    notifiers:
      - {name: pager, type: webhook, url: "https://example.com/hooks/chaos", secret-file: /etc/raftchaos/pager.secret}
      - {name: chat, type: slack, url-file: /etc/raftchaos/chat.url}

With `only: failures`, a receiver is not notified of suite runs that passed, or of tasks whose verdict is `passed` or
`observed`, unless their faults may still be active. It still hears of warnings. `console-url` is the address at which
the receiver's readers open the web console, if that is not the leader's own.

A Slack URL is a secret, so it is read from a file, as is a webhook's secret key. Both files are read at startup.
"""

import re
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlsplit

from raftchaos.common import limits
from raftchaos.common.schema.error_text import format_choices
from raftchaos.common.schema.errors import format_value
from raftchaos.common.schema.names import NAME_RULE, is_name
from raftchaos.common.schema.violations import (
    DuplicateName,
    InvalidValue,
    NotAChoice,
    SizeLimitExceeded,
    UnknownField,
    Violation,
    WrongType,
)
lazy from raftchaos.common.schema.errors import Origin, Problems

WEBHOOK: Final = "webhook"
SLACK: Final = "slack"
NOTIFIER_TYPES: Final = (WEBHOOK, SLACK)
URL_RULE: Final = "an https:// URL, or http:// to a loopback address"
_ONLY_KEY: Final = "only"
_CONSOLE_KEY: Final = "console-url"
_MAX_CONSOLE_URL_LENGTH: Final = 256
"""Even the shortest form of a message has the link, and must fit into a request."""
_FAILURES: Final = "failures"
_REQUIRED_FIELDS: Final = {WEBHOOK: ("name", "type", "url", "secret-file"), SLACK: ("name", "type", "url-file")}
_LOOPBACK: Final = re.compile(r"127\.\d+\.\d+\.\d+|localhost|::1")


@dataclass(frozen=True, slots=True)
class NotifierSettings:
    """The settings of one receiver."""

    name: str
    """The receiver's name, which is the same in the configuration of every peer."""
    type: str
    url: str
    """The receiver's URL, or "" if it is read from `file`."""
    file: str
    """The path of the file that contains the webhook's secret key or the Slack URL."""
    only_failures: bool = False
    """Whether to skip notifications for tasks whose verdict is `passed` or `observed` and that left no fault behind."""
    console_url: str | None = None


def notifier_settings(entries: list[dict[str, str]]) -> tuple[NotifierSettings, ...]:
    """Convert the entries that `check_notifiers` has accepted into settings."""
    return tuple(
        NotifierSettings(
            entry["name"],
            entry["type"],
            entry.get("url", ""),
            entry.get("secret-file") or entry["url-file"],
            _ONLY_KEY in entry,
            entry.get(_CONSOLE_KEY),
        )
        for entry in entries
    )


def check_notifiers(value: object, origin: Origin, problems: Problems) -> None:
    """Validate the value of `notifiers` in a configuration file, and add any errors to `problems`."""
    if not isinstance(value, list):
        problems.add(origin, ("notifiers",), format_value(value), WrongType("a list of {name, type, …}"))
        return
    if len(value) > limits.MAX_NOTIFIERS:
        problems.add(
            origin, ("notifiers",), f"{len(value)} notifiers", SizeLimitExceeded(f"at most {limits.MAX_NOTIFIERS}")
        )
    used_names: set[str] = set()
    for index, entry in enumerate(value):
        path = ("notifiers", index)
        if not isinstance(entry, dict) or entry.get("type") not in NOTIFIER_TYPES:
            problems.add(
                origin, path, format_value(entry), WrongType(f"a notifier of the type {format_choices(NOTIFIER_TYPES)}")
            )
            continue
        required_keys = _REQUIRED_FIELDS[entry["type"]]
        known_keys = (*required_keys, _ONLY_KEY, _CONSOLE_KEY)
        for key in sorted(entry.keys() - set(known_keys)):
            problems.add(origin, (*path, key), "an unknown field", UnknownField(known_keys), word=key)
        if entry.get(_ONLY_KEY, _FAILURES) != _FAILURES:
            problems.add(origin, (*path, _ONLY_KEY), format_value(entry[_ONLY_KEY]), NotAChoice((_FAILURES,)))
        for key in (*required_keys, *entry.keys() & {_CONSOLE_KEY}):
            if violation := _validate_field(key, entry.get(key)):
                # A URL may contain a secret, so the error message does not quote it.
                problems.add(origin, (*path, key), "a URL" if "url" in key else format_value(entry.get(key)), violation)
        if entry.get("name") in used_names:
            problems.add(origin, (*path, "name"), f"{entry['name']} again", DuplicateName("each name once"))
        used_names.add(str(entry.get("name")))


def is_secure_url(text: str) -> bool:
    """Return whether a URL is well-formed and safe from eavesdropping: HTTPS, or HTTP to a loopback address."""
    try:
        parts = urlsplit(text)
        host = parts.hostname
        port = parts.port
    except ValueError:
        return False
    is_local_http = parts.scheme == "http" and host is not None and _LOOPBACK.fullmatch(host) is not None
    is_well_formed = len(text) <= limits.MAX_PROBE_TEXT_LENGTH and bool(host) and port != 0 and not parts.username
    is_well_formed = is_well_formed and not re.search(r"[\x00-\x20\x7f]", text)
    return is_well_formed and (parts.scheme == "https" or is_local_http)


def _validate_field(key: str, value: Any) -> Violation | None:
    if not isinstance(value, str) or not value:
        return WrongType("a non-empty string")
    if key == "name" and not is_name(value):
        return InvalidValue(NAME_RULE)
    if key == _CONSOLE_KEY and (len(value) > _MAX_CONSOLE_URL_LENGTH or re.search(r"[?#]", value)):
        return InvalidValue(f"a URL of at most {_MAX_CONSOLE_URL_LENGTH} characters, without ? or #")
    return InvalidValue(URL_RULE) if key in ("url", _CONSOLE_KEY) and not is_secure_url(value) else None
