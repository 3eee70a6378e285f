"""Whom a peer tells what must not be missed, as its config file says it.

    notifiers:
      - {name: pager, type: webhook, url: "https://example.com/hooks/chaos", secret-file: /etc/raftchaos/pager.secret}
      - {name: chat, type: slack, url-file: /etc/raftchaos/chat.url}

With `only: failures` a receiver hears of no task that has passed, or was only observed. A URL of Slack is a secret
itself and is read from a file, as the key of a webhook is. Both are read at the start.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from raftchaos import limits
from raftchaos.model.names import NAME_RULE, is_name
from raftchaos.model.problem_text import format_choices
from raftchaos.model.problems import shown
from raftchaos.model.violations import (
    DuplicateName,
    InvalidValue,
    NotAChoice,
    SizeLimitExceeded,
    UnknownField,
    Violation,
    WrongType,
)

if TYPE_CHECKING:
    from raftchaos.model.problems import Origin, Problems

WEBHOOK: Final = "webhook"
SLACK: Final = "slack"
TYPES: Final = (WEBHOOK, SLACK)
URL_RULE: Final = "an https:// URL, or http:// to a loopback address"
_ONLY: Final = "only"
_FAILURES: Final = "failures"
_FIELDS: Final = {WEBHOOK: ("name", "type", "url", "secret-file"), SLACK: ("name", "type", "url-file")}
_LOOPBACK: Final = re.compile(r"127\.\d+\.\d+\.\d+|localhost|::1")


@dataclass(frozen=True, slots=True)
class NotifierSettings:
    """One receiver. The same one has the same name on every peer."""

    name: str
    type: str
    url: str
    """Empty if it is in the file."""
    file: str
    """Path of the file with its secret."""
    only_failures: bool = False
    """Whether it hears of no task that has passed, or was only observed."""


def notifier_settings(said: list[dict[str, str]]) -> tuple[NotifierSettings, ...]:
    """The receivers of a config file that `check_notifiers` has found right."""
    return tuple(
        NotifierSettings(
            one["name"], one["type"], one.get("url", ""), one.get("secret-file") or one["url-file"], _ONLY in one
        )
        for one in said
    )


def check_notifiers(value: object, origin: Origin, problems: Problems) -> None:
    """Notes what is wrong with the value of `notifiers` in a config file."""
    if not isinstance(value, list):
        problems.add(origin, ("notifiers",), shown(value), WrongType("a list of {name, type, …}"))
        return
    if len(value) > limits.NOTIFIERS:
        problems.add(
            origin, ("notifiers",), f"{len(value)} notifiers", SizeLimitExceeded(f"at most {limits.NOTIFIERS}")
        )
    taken: set[str] = set()
    for number, one in enumerate(value):
        here = ("notifiers", number)
        if not isinstance(one, dict) or one.get("type") not in TYPES:
            problems.add(origin, here, shown(one), WrongType(f"a notifier of the type {format_choices(TYPES)}"))
            continue
        known = _FIELDS[one["type"]]
        for key in sorted(one.keys() - {*known, _ONLY}):
            problems.add(origin, (*here, key), "an unknown field", UnknownField(known), word=key)
        if one.get(_ONLY, _FAILURES) != _FAILURES:
            problems.add(origin, (*here, _ONLY), shown(one[_ONLY]), NotAChoice((_FAILURES,)))
        for key in known:
            if violation := _validate_field(key, one.get(key)):
                problems.add(origin, (*here, key), "a URL" if "url" in key else shown(one.get(key)), violation)
        if one.get("name") in taken:
            problems.add(origin, (*here, "name"), f"{one['name']} again", DuplicateName("each name once"))
        taken.add(str(one.get("name")))


def good_url(text: str) -> bool:
    """Whether notices may be sent there: nobody between reads them."""
    try:
        parts = urlsplit(text)
        host = parts.hostname
        port = parts.port
    except ValueError:
        return False
    plain = parts.scheme == "http" and host is not None and _LOOPBACK.fullmatch(host) is not None
    fine = len(text) <= limits.PROBE_TEXT and bool(host) and port != 0 and not parts.username
    fine = fine and not re.search(r"[\x00-\x20\x7f]", text)
    return fine and (parts.scheme == "https" or plain)


def _validate_field(key: str, value: Any) -> Violation | None:
    if not isinstance(value, str) or not value:
        return WrongType("a text")
    if key == "name" and not is_name(value):
        return InvalidValue(NAME_RULE)
    return InvalidValue(URL_RULE) if key == "url" and not good_url(value) else None
