"""What all types of probes have in common."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any, Final, NamedTuple, get_args, get_origin
from urllib.parse import urlsplit

from msgspec import Meta

from raftchaos import limits
from raftchaos.address import parse_address
from raftchaos.errors import UsageError
from raftchaos.model.hiding import SECRET_OR_NAME, SECRET_URL
from raftchaos.model.part import Checked, Expected, Part, Rule, fields_of
from raftchaos.model.values import HeaderValue, Token
from raftchaos.model.violations import FieldConflict, InvalidValue, Violation
from raftchaos.patterns import problem_of

Share = Annotated[float, Meta(gt=0, lt=1)]
"""A part of all, above 0 and below 1."""

Latency = Annotated[float, Meta(gt=0, le=limits.FAULT_DELAY_MS)]
"""Milliseconds, above 0, at most ten minutes."""


def is_url(text: str) -> bool:
    """Whether it is a URL of HTTP."""
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname) and port != 0 and not re.search(r"\s", text)


def _is_address(text: str) -> bool:
    try:
        parse_address(text)
    except UsageError:
        return False
    return True


def _regex(text: str) -> Violation | None:
    wrong = problem_of(text)
    return InvalidValue(f"a regular expression of RE2 ({wrong})") if wrong else None


def _is_path(text: str) -> bool:
    return text.startswith("/") and text.isprintable() and ".." not in text.split("/")


class Leads(NamedTuple):
    """The mark of a type whose values say where a peer connects: rights are asked for each such place."""

    host: Callable[[str], str]
    """The host in a value."""


def hosts_in(kind: Any, said: Any) -> Iterator[str]:
    """Every host that a value of this type leads to, however deep in it; parts are given as documents have them."""
    if said is None:
        return
    inner = get_args(kind)
    if leads := next((mark for mark in inner if isinstance(mark, Leads)), None):
        yield leads.host(said)
    elif isinstance(kind, type) and issubclass(kind, Part) and isinstance(said, Mapping):
        yield from (host for field in fields_of(kind) for host in hosts_in(field.type, said.get(field.word)))
    elif get_origin(kind) in (list, dict):
        values = said.values() if isinstance(said, Mapping) else said if isinstance(said, list) else ()
        yield from (host for one in values for host in hosts_in(inner[-1], one))
    else:
        yield from (host for one in inner for host in hosts_in(one, said))


def _host_of_url(url: str) -> str:
    from yarl import URL  # late: only peers ask, and they connect by what this library reads

    return URL(url).raw_host or ""


TO_URL: Final = Leads(_host_of_url)

Text = Annotated[str, Meta(min_length=1, max_length=limits.PROBE_TEXT)]

Url = Annotated[
    str,
    Meta(max_length=limits.PROBE_TEXT),
    Rule(is_url, "a URL, as http://shop.example:8080/health"),
    SECRET_URL,
    TO_URL,
]
"""A URL of HTTP."""

Address = Annotated[
    str, Rule(_is_address, "HOST:PORT, as redis.example:6379 or [::1]:6379"), Leads(lambda text: parse_address(text)[0])
]
"""Where a service listens."""

Regex = Annotated[Text, Checked(_regex)]
"""A regular expression, which matches anywhere in a text."""

FilePath = Annotated[str, Meta(max_length=limits.FAULT_PATH), Rule(_is_path, "an absolute path without ..")]
"""A file of the node that asks."""


class KeptSecret(Part):
    """A secret that the asking node has in a file. Neither the cluster nor its log ever gets it."""

    value_from: Annotated[
        str,
        Rule(re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,62}").fullmatch, "the name of a file"),
        "Name of the file, in the folder of the host that is asked.",
    ]


AskedHeaders = Annotated[
    dict[
        Token,
        Annotated[HeaderValue | KeptSecret, Expected("visible ASCII characters, or {valueFrom: NAME}"), SECRET_OR_NAME],
    ],
    Meta(max_length=limits.MATCH_VALUES),
]
"""Headers of a question: they may hold credentials, or name them."""


class WebParameters(Part):
    """How something is asked over HTTP."""

    url: Annotated[Url, "URL, such as http://shop.example:8080/health; redirects are not followed."]
    headers: Annotated[
        AskedHeaders | None,
        "Headers of the request by name; the value may be a secret of the asking peer, `{valueFrom: NAME}`.",
    ] = None
    ca_file: Annotated[
        FilePath | None, "File on the asking node with the trusted certificates (PEM), instead of the system's."
    ] = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    proxy_url: Annotated[
        Url | None, "An HTTP proxy that leads to the server, such as http://proxy.example:3128; it looks up the name."
    ] = None

    @property
    def secret(self) -> bool:
        """Whether the asking peer sends a secret with it."""
        return any(isinstance(value, KeptSecret) for value in (self.headers or {}).values())

    def validate(self) -> Violation | None:
        if self.ca_file is not None and not self.verify:
            return FieldConflict("caFile or verify: false, not both")
        if not self.secret:
            return None
        if any(name.lower() == "host" for name in self.headers or {}):
            return FieldConflict("no header Host beside a secret, which is for the host of the URL alone")
        proved = self.verify and self.url.lower().startswith("https:")
        return (
            None if proved else FieldConflict("https and verify: true for a secret, or others could pose as its host")
        )


class ServerParameters(WebParameters):
    """How the API of a server that watches services is asked, and nothing else there."""

    def validate(self) -> Violation | None:
        return super().validate() or (
            InvalidValue("a url without ? and #: the question follows it") if {*"?#"} & {*self.url} else None
        )


ERROR_SHARE: Final = 0.05
"""Of the time that may be bad, unless a probe says otherwise."""


class AnswersExpected(Part):
    """What is expected of all answers of a probe that is asked again and again."""

    error_share_below: Annotated[
        Share,
        "At most this share of the time may be bad, above 0 and below 1; default 0.05. One burst of "
        "`hiccupSeconds` does not count.",
    ] = ERROR_SHARE


class TextExpected(Part):
    """What a text contains."""

    contains: Annotated[Text | None, "Text that it contains."] = None
    matches: Annotated[
        Regex | None, "Regular expression (of RE2) that matches somewhere in it; (?i) before it ignores case."
    ] = None


_Part = type[Part]


class ProbeType(NamedTuple):
    """An entry of the catalogue of probes."""

    type: str
    parameters: _Part
    """What is asked."""
    expect: _Part
    """What is expected of the answer."""
    summary: str
    example: Mapping[str, Any]
    """`parameters` and `expect` of a valid probe."""
    finds: str = ""
    """Which number an answer has, for conditions of steps (`probes.NAME.found`); empty: none."""
