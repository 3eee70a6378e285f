"""The names that checks, findings and requests had in earlier releases.

The checks of 0.1.0 that have been merged are refused, with an error that gives their new name. A merged check ends
the cause of each weakness with a word that tells which former check has reported it, so each former fingerprint has
exactly one successor.

Two older spellings still count, because 0.2.0 has kept them in files of accepted findings. In 0.1.0, all races of a
request were one finding, whose fingerprint stands for all of them. And the name of a request had no method of JSON-RPC,
and an operation of GraphQL only if it needed one to be unique.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final, NamedTuple, TypeVar

from raftchaos.common.errors import UsageError
from raftchaos.experiments.results.scan_report import AcceptedFinding

_Entry = TypeVar("_Entry", bound=AcceptedFinding)

_REMOTE_CALL: Final = re.compile(r" \(([A-Za-z_$][^ ()]*)\)")
API_VERSION: Final = re.compile(r"[0-9]{1,2}\.[0-9]{1,2}")
"""A segment of a path that the name of a step keeps, although it has digits."""
_VERSION_IN_PATH: Final = re.compile(rf"(?<=/){API_VERSION.pattern}(?![\w.-])")
_NUMBER_WITH_FIELDS: Final = re.compile(r" \(([0-9]+), with [^()]+\)")


class FormerCheck(NamedTuple):
    """The place of a former check among the current ones."""

    successor: str
    """The name of the check, or of its part, that reports the same weaknesses."""
    cause_suffix: str
    """The word that the successor appends to their causes."""


FORMER_CHECKS: Final = {
    "cache_fallback": FormerCheck("cache", "no_fallback"),
    "crash_retry": FormerCheck("unsafe_retry.crash", "crash"),
    "deployment_invariant": FormerCheck("invariant.deployment", "deployment"),
    "leaked_transaction": FormerCheck("leak.transaction", "transaction"),
    "poisoned_cache": FormerCheck("cache", "poisoned"),
    "stale_cache": FormerCheck("cache", "stale"),
    "worker_exit": FormerCheck("recovery", "worker_exited"),
    "worker_stall": FormerCheck("recovery", "worker_stalled"),
    "worker_subscription": FormerCheck("background", "worker_subscription"),
}


def refuse_former_check(name: str) -> None:
    """Raise `UsageError` if a name is that of a former check."""
    if (former := FORMER_CHECKS.get(name)) is not None:
        raise UsageError(f"the check {name} is now part of {former.successor}", hint=f"name {former.successor} instead")


def refuse_former_fingerprints(accepted: Iterable[AcceptedFinding], source: str) -> None:
    """Raise `UsageError` if any entries name a former check. They would accept nothing.

    Args:
        source: The name of the entries in the message, such as that of their file.
    """
    replacements = []
    for entry in accepted:
        name, *details = entry.fingerprint.split(":")
        if (former := FORMER_CHECKS.get(name)) is not None:
            check, _, _ = former.successor.partition(".")
            fingerprint = ":".join((check, *details, former.cause_suffix))
            replacements.append(f"\n  `{entry.fingerprint}` with `{fingerprint}`")
    if replacements:
        message = f"found fingerprints of 0.1.0 in {source}, whose checks are now part of others"
        raise UsageError(message, hint=f"replace{''.join(replacements)}")


def without_damage(check: str, name: str) -> str:
    """Return the cause or the fingerprint that a finding had in 0.1.0, when that of a race did not name its damage."""
    return name.rpartition(":")[0] if check == "race_condition" else name


def with_former_step_names(text: str) -> str:
    """Return a text with the names that the steps of a program had in 0.2.0.

    So `PUT /2.0/tickets (1, with Owner)` becomes `PUT /*/tickets`, and `PUT /a (2, with Cc)` becomes `PUT /a (2)`.
    """
    text = _VERSION_IN_PATH.sub("*", text)
    return _NUMBER_WITH_FIELDS.sub(lambda match: "" if match[1] == "1" else f" ({match[1]})", text)


def request_spellings(text: str) -> tuple[str, ...]:
    """Return a text, and the same with the former names of its requests, as `POST /api?Pay` for `POST /api (Pay)`."""
    former = with_former_step_names(text)
    return (text, former, _REMOTE_CALL.sub(r"?\1", text), _REMOTE_CALL.sub("", text))


def accepting_fingerprints(fingerprint: str) -> tuple[str, ...]:
    """Return the fingerprints whose entries accept a finding, beginning with its own."""
    return (
        *request_spellings(fingerprint),
        *request_spellings(without_damage(fingerprint.partition(":")[0], fingerprint)),
    )


def matches_request(pattern: str, name: str) -> bool:
    """Return whether a pattern of the user, such as `POST /api/*`, names a request in any of its spellings."""
    return any(fnmatchcase(spelling, pattern) for spelling in request_spellings(name))


def accepting_entry(fingerprint: str, accepted: Iterable[_Entry]) -> _Entry | None:
    """Return the entry for a fingerprint, if there is one. It need not cover each request that has the weakness."""
    entries = {entry.fingerprint: entry for entry in accepted}
    return next((entries[name] for name in accepting_fingerprints(fingerprint) if name in entries), None)
