"""The `audit` of a load: a write audit, which checks that confirmed writes survive the faults.

With a write audit, each request of a load writes a numbered *record* to a data store. After the faults, the records are
read back. If the load has a `command`, each request submits a job to a queue instead, and the ledger checks that the
workers do it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, NamedTuple
from urllib.parse import unquote, urlsplit

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.faults.plugin_command import Command
from raftchaos.model.http_requests import Requests
from raftchaos.model.probes.base import CONNECTS_TO_URL, is_url
from raftchaos.model.schema.base import ONE_OR_MORE, UNIQUE_ITEMS, Constraint, SpecModel
from raftchaos.model.schema.secrets import SECRET_URL, Secret, redact_secrets
from raftchaos.model.schema.violations import FieldConflict, MissingField, Violation

RECORD_PLACEHOLDER: Final = "{record}"
"""The placeholder in a load's requests that is replaced by the name of a record."""

Defect = Literal["lost", "duplicated", "outOfOrder"]
"""A way in which the store can mishandle a confirmed write: by losing, duplicating or reordering it."""

_DEFAULT_SETTLE_SECONDS: Final = 15.0
_MAX_BACKLOG: Final = 1_000

_Status = Annotated[int, Meta(ge=300, le=599)]

_PATH_PATTERNS: Final = {
    "redis": r"(/\d{0,4})?",
    "rediss": r"(/\d{0,4})?",
    "redis+sentinel": r"/[\w.-]{1,128}",
    "postgresql": r"/[^/]{1,63}",
    "postgres": r"/[^/]{1,63}",
    "kafka": r"/[A-Za-z0-9._-]{1,249}",
}
"""The URL schemes of the data stores that a load can write to directly, each with the pattern of its path."""
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f]")
_ALLOWED_QUERIES: Final = {
    "postgresql": ("sslmode=disable", "sslmode=require", "sslmode=verify-full"),
    "kafka": ("acks=1", "acks=all"),
}


class StoreUrl(NamedTuple):
    """The validated parts of a data store's URL, percent-decoded.

    No part contains a control character, except that the password may contain tabs.
    """

    protocol: str
    """The store's protocol: "redis", "postgresql" or "kafka"."""
    scheme: str
    host: str
    port: int | None
    user: str
    password: str
    name: str
    """The path without its slash, which names a database, a topic or a sentinel's primary."""
    query: str


def parse_store_url(url: str) -> StoreUrl | None:
    """Return the parts of the URL of a Redis, PostgreSQL or Kafka server, or None if it is not a valid one."""
    scheme, _, rest = url.partition("://")
    if scheme not in _PATH_PATTERNS or not is_url(f"http://{rest}"):
        return None
    parts = urlsplit(url)
    protocol = "postgresql" if scheme == "postgres" else scheme
    if scheme.startswith("redis"):
        protocol = "redis"
    if parts.query and parts.query not in _ALLOWED_QUERIES.get(protocol, ()):
        return None
    host = parts.hostname or ""
    user, password, name = map(unquote, (parts.username or "", parts.password or "", parts.path[1:]))
    checked_text = host + user + password.replace("\t", "") + name  # Servers accept a tab in a password.
    if not re.fullmatch(_PATH_PATTERNS[scheme], parts.path) or _CONTROL_CHARACTER.search(checked_text):
        return None
    return StoreUrl(protocol, scheme, host, parts.port, user, password, name, parts.query)


def protocol_of(url: str) -> str:
    """Return a URL's protocol: "http", "redis", "postgresql" or "kafka". Return "" if a load cannot use the URL."""
    if is_url(url):
        return "http"
    store_url = parse_store_url(url)
    return "" if store_url is None else store_url.protocol


LoadUrl = Annotated[
    str,
    Meta(max_length=limits.MAX_PROBE_TEXT_LENGTH),
    Constraint(
        protocol_of,
        "a URL, such as http://shop.example:8080/checkout; with an audit also redis://HOST:PORT/0, rediss://, "
        "redis+sentinel://HOST:PORT/NAME, kafka://HOST:PORT/TOPIC or "
        "postgresql://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=require",
    ),
    SECRET_URL,
    CONNECTS_TO_URL,
]


def _is_file_name_or_absolute_path(text: str) -> bool:
    return "\0" not in text and ".." not in text.split("/") and (text.startswith("/") or "/" not in text)


class CompletionSource(SpecModel):
    """A file or a command that lists the completed jobs."""

    file: Annotated[
        Annotated[
            str,
            Meta(min_length=1, max_length=limits.MAX_PATH_LENGTH),
            Constraint(_is_file_name_or_absolute_path, "a file name, or an absolute path without .."),
        ]
        | None,
        "File to which each job appends its ID: the name of a file in the peer's --plugins folder, or the absolute "
        "path of a file that every user may read. It need not exist yet.",
    ] = None
    command: Annotated[
        Command | None,
        "File name of an executable in the peer's --plugins folder, followed by its arguments. It is run repeatedly, "
        "prints the IDs of all jobs done so far, and exits with 0.",
    ] = None

    def validate(self) -> Violation | None:
        return FieldConflict("either file or command") if (self.file is None) == (self.command is None) else None


def _redact_source(source: str | Mapping[str, Any]) -> Any:
    return SECRET_URL.redact(source) if isinstance(source, str) else redact_secrets(CompletionSource, source)


class WriteAuditSpec(SpecModel):
    """A write audit, which checks that confirmed writes survive the faults.

    Each request writes a numbered record. After the faults, the records are read back and compared with the confirmed
    writes.
    """

    read: Annotated[
        LoadUrl | CompletionSource | None,
        Secret(_redact_source),
        "URL from which the records are read back; if omitted, the URL to which they are written. Required for HTTP. "
        "If the URL contains `{record}`, it is requested once for each record, and `missingStatus` means that the "
        "record is missing. Otherwise, a single response must list all records. A response must contain the names of "
        "its records. For [jobs](#load-jobs): a URL that lists all completed jobs, {file} or {command}.",
    ] = None
    before_read: Annotated[
        Requests | None,
        "For HTTP: requests that precede each request to `read`, as in a `sequence`. `read` may contain values that "
        "they capture.",
    ] = None
    missing_status: Annotated[
        Annotated[list[_Status], UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "If `read` contains `{record}`: the status with which the service says that a record does not exist, or a "
        "list; if omitted, 404 and 410.",
    ] = None
    ordered: Annotated[
        bool,
        "For HTTP: whether the single response lists the records in the order of their writes, so that the order can "
        "be checked; default false. For other stores, the order is always checked.",
    ] = False
    allow: Annotated[
        Annotated[list[Defect], UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "Defects that are counted but do not fail the experiment: lost, duplicated, outOfOrder; if omitted, none.",
    ] = None
    retries: Annotated[
        int,
        Meta(ge=0, le=5),
        "Maximum number of times that a failed write is retried, as a real client would, 0 to 5; default 0. "
        "timeoutSeconds is divided equally among all attempts.",
    ] = 0
    settle_seconds: Annotated[
        Annotated[float, Meta(ge=0, le=limits.MAX_STEP_DURATION)] | None,
        "Delay between the first confirmed write after the faults and reading the records back, in seconds; "
        "if omitted, 15. A demoted Redis master "
        "keeps confirming writes for 11 s before it discards them, so a shorter delay could miss that loss. If `read` "
        "is set and records are missing, raftchaos waits this long once more for them to appear. While no write from "
        "after the faults is visible, it waits for up to `recoveryTimeoutSeconds`. For jobs: how long after the faults "
        "to keep looking for jobs that are done twice, even if none is missing; if omitted, 0.",
    ] = None
    backlog: Annotated[
        int,
        Meta(ge=0, le=_MAX_BACKLOG),
        "For jobs: number of jobs that are kept waiting until the first fault begins, 0 to 1000; default 0. The fault "
        "waits until at least half as many have built up.",
    ] = 0

    @property
    def read_url(self) -> str | None:
        """`read`, if it is a URL."""
        return self.read if isinstance(self.read, str) else None

    @property
    def store_settle_seconds(self) -> float:
        """`settle_seconds`, or its default for a load that writes to a data store."""
        return _DEFAULT_SETTLE_SECONDS if self.settle_seconds is None else self.settle_seconds

    def validate_for_jobs(self) -> Violation | None:
        """Check that the ledger can be used with a load that submits jobs through a command."""
        if self.read is None:
            return MissingField("audit.read: {file: NAME}, {command: [NAME]} or a URL that lists the completed jobs")
        if self.read_url is not None and (protocol_of(self.read_url) != "http" or RECORD_PLACEHOLDER in self.read_url):
            return FieldConflict("audit.read with an HTTP URL that lists all completed jobs in one response")
        if self.before_read or self.missing_status or self.ordered or self.retries:
            return FieldConflict("no beforeRead, missingStatus, ordered or retries in the audit of a command")
        if set(self.allow or ()) - {"duplicated"}:
            return FieldConflict(
                "only duplicated in audit.allow, because jobs are neither ordered nor known to be lost"
            )
        return None

    def validate_for(self, url: str, request: str) -> Violation | None:
        """Check that the audit can be used with a load that sends its requests to `url`.

        `request` is the load's URL, body and header values, joined into one string. It is searched for
        `RECORD_PLACEHOLDER`.
        """
        if isinstance(self.read, CompletionSource) or self.backlog:
            return FieldConflict("audit.backlog, and a file or command in audit.read, only if the load has a command")
        protocol = protocol_of(url)
        if self.read is not None and protocol_of(self.read) != protocol:
            return FieldConflict(f"audit.read with the same protocol as url ({protocol})")
        if protocol == "http" and RECORD_PLACEHOLDER not in request:
            return FieldConflict(
                f"{RECORD_PLACEHOLDER} in url, headers or body: it stands for the name of the record that is written"
            )
        if protocol == "http" and self.read is None:
            return MissingField("audit.read: the URL from which the records can be read back")
        if self.before_read is not None and protocol != "http":
            return FieldConflict("audit.beforeRead only with an HTTP url")
        if any(RECORD_PLACEHOLDER in text for step in self.before_read or () for text in step.templates()):
            return FieldConflict(f"{RECORD_PLACEHOLDER} in audit.read, not in audit.beforeRead")
        if self.missing_status is not None and RECORD_PLACEHOLDER not in (self.read or ""):
            return FieldConflict(f"audit.missingStatus only if audit.read contains {RECORD_PLACEHOLDER}")
        if self.ordered and RECORD_PLACEHOLDER in (self.read or ""):
            return FieldConflict(
                f"audit.ordered only if audit.read has no {RECORD_PLACEHOLDER}: separate responses have no order"
            )
        return None
