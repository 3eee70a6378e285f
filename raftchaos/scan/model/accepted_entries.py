"""The entries of the accepted-findings file, and the requests that each of them covers.

Many requests can have a weakness with one fingerprint, such as `timeout:redis`. An entry accepts it only in the
requests that it names. The jobs of a worker and the calls of an idle service belong to no request, so there the
fingerprint alone decides.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.common.schema.api_body import ApiObject
from raftchaos.scan.model import check_names


class AcceptedFinding(ApiObject, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An entry of the accepted-findings file: a known weakness, suspicion or gap that does not prevent a pass."""

    fingerprint: str
    description: str = ""
    """What the finding was when it was accepted. It is meant for reviewers, and is never compared."""
    reason: str = ""
    """Why the finding is accepted."""
    replay: str = ""
    """The replay ID of the finding, by which a later scan tells whether it has run the same trial."""


_NAMES_CALL: Final = f"{check_names.DUPLICATE_WRITE}:"
"""Such a fingerprint names a call to a dependency, which may have the same method and path as a request."""


class AcceptedEntry(AcceptedFinding, frozen=True):
    """An entry as the file has it. A report leaves out the requests."""

    requests: tuple[str, ...] = ()
    """The names of the requests for which the weakness is accepted. They are no patterns."""

    def covers(self, request: str) -> bool:
        """Return whether the entry names a request, in its list or in its fingerprint."""
        if not request or request in self.requests:
            return True
        is_in_fingerprint = re.search(rf"[: ]{re.escape(request)}([: ]|$)", self.fingerprint) is not None
        return is_in_fingerprint and not self.fingerprint.startswith(_NAMES_CALL)

    def as_reported(self) -> AcceptedFinding:
        """Return the part of the entry that a report has."""
        return AcceptedFinding(self.fingerprint, self.description, self.reason, self.replay)


def entries_for(fingerprint: str, accepted: Sequence[AcceptedEntry]) -> list[AcceptedEntry]:
    """Return the entries of a weakness, whichever requests they cover."""
    return [entry for entry in accepted if entry.fingerprint == fingerprint]


def accepting_entry[Entry: AcceptedFinding](fingerprint: str, accepted: Iterable[Entry]) -> Entry | None:
    """Return the entry for a fingerprint, if there is one. It need not cover each request that has the weakness."""
    return {entry.fingerprint: entry for entry in accepted}.get(fingerprint)


def is_accepted_for(fingerprint: str, request: str, accepted: Sequence[AcceptedEntry]) -> bool:
    """Return whether an entry accepts a weakness in a request."""
    return any(entry.covers(request) for entry in entries_for(fingerprint, accepted))


@dataclass(frozen=True)
class FindingScope:
    """The requests for which a finding stands, so that a scan may save the time of showing the same in them."""

    entries: tuple[AcceptedEntry, ...] | None = None
    """The entries that cover these requests. None stands for all requests."""

    def includes(self, request: str) -> bool:
        """Return whether the finding stands for a request."""
        return self.entries is None or any(entry.covers(request) for entry in self.entries)


@dataclass(frozen=True)
class Acceptance:
    """The findings that a scan accepts."""

    entries: Sequence[AcceptedEntry] = ()
    accepts_all: bool = False
    """Whether each finding is about to get an entry, which must then name all requests that have it."""

    def scope_of(self, fingerprint: str, request: str) -> FindingScope:
        """Return the scope of a weakness that has been confirmed in a request.

        If nothing is accepted, further requests with the same weakness would not change the verdict. Otherwise a
        finding must not keep the scan from testing a request for which it is not accepted.
        """
        if not (self.entries or self.accepts_all):
            return FindingScope()
        own_entry = AcceptedEntry(fingerprint, requests=(request,))
        return FindingScope((own_entry, *entries_for(fingerprint, self.entries)))
