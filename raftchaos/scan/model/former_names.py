"""The checks of 0.1.0 that have been merged into others. Options, accepted findings and replay IDs may still name them.

A merged check ends the cause of each weakness with a word that tells which former check has reported it. So each former
fingerprint stands for exactly one current fingerprint, and accepts no other weakness than it used to.

In 0.1.0, all races of a request were one finding. Its fingerprint still stands for all of them. Likewise, the
name of a request had no method of JSON-RPC, and an operation of GraphQL only if it needed one to be unique.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.experiments.results.scan_report import AcceptedFinding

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
    is_of_workers: bool = False

    def former_cause(self, cause: str) -> str | None:
        """Return the cause that a weakness of the successor used to have, or None if another check has reported it."""
        former_cause, _, suffix = cause.rpartition(":")
        return former_cause if suffix == self.cause_suffix else None


FORMER_CHECKS: Final = {
    "cache_fallback": FormerCheck("cache", "no_fallback"),
    "crash_retry": FormerCheck("unsafe_retry.crash", "crash"),
    "deployment_invariant": FormerCheck("invariant.deployment", "deployment"),
    "leaked_transaction": FormerCheck("leak.transaction", "transaction"),
    "poisoned_cache": FormerCheck("cache", "poisoned"),
    "stale_cache": FormerCheck("cache", "stale"),
    "worker_exit": FormerCheck("recovery", "worker_exited", is_of_workers=True),
    "worker_stall": FormerCheck("recovery", "worker_stalled", is_of_workers=True),
    "worker_subscription": FormerCheck("background", "worker_subscription", is_of_workers=True),
}


def current_fingerprint(fingerprint: str) -> str:
    """Return the fingerprint that a weakness has today. One that names no former check stays as it is."""
    name, *details = fingerprint.split(":")
    former = FORMER_CHECKS.get(name)
    if former is None:
        return fingerprint
    check, _, _ = former.successor.partition(".")
    return ":".join((check, *details, former.cause_suffix))


def with_current_fingerprints(accepted: Iterable[AcceptedFinding]) -> tuple[AcceptedFinding, ...]:
    """Return accepted findings under the fingerprints that they have today."""
    return tuple(replace(entry, fingerprint=current_fingerprint(entry.fingerprint)) for entry in accepted)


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


def accepting_entry(fingerprint: str, accepted: Iterable[AcceptedFinding]) -> AcceptedFinding | None:
    """Return the entry that accepts the finding with a fingerprint, if there is one."""
    entries = {entry.fingerprint: entry for entry in accepted}
    return next((entries[name] for name in accepting_fingerprints(fingerprint) if name in entries), None)
