"""The accepted-findings file, which lists the known weaknesses of a service so that a scan fails only on new ones.

Linters call such a file a baseline. It is YAML, meant to be committed and reviewed. Only the fingerprints and the
requests are compared. An entry may also name a suspicion or a gap (`results.verdict`).
"""

import dataclasses
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Annotated, Any, Final

from msgspec.structs import asdict, replace

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.validator import parse_model
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import CaseStatus
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import Finding, ScanResult
from raftchaos.scan.results.verdict import REASON_PREFIXES, Policy, decide
from raftchaos.scan.wording.reasons import describe_reason

FORMAT_VERSION: Final = 1
"""The file's `version`. The files of 0.4.0 name none, and have this one."""
_REPAIR_HINT: Final = "correct the file, or delete it and create it again with --update-accepted"


class _Entry(SpecModel):
    """An entry as people edit it. They may leave any field but the fingerprint empty."""

    fingerprint: Annotated[str, "The fingerprint of the finding, as the scan shows it."]
    description: Annotated[str | None, "What the finding was when it was accepted."] = None
    reason: Annotated[str | None, "Why the finding is accepted."] = None
    replay: Annotated[str | None, "The replay ID of the finding."] = None
    requests: Annotated[list[str] | None, "The requests for which it is accepted."] = None

    def as_accepted(self) -> AcceptedEntry:
        return AcceptedEntry(
            fingerprint=self.fingerprint,
            description=self.description or "",
            reason=self.reason or "",
            replay=self.replay or "",
            requests=tuple(self.requests or ()),
        )


class _AcceptedFile(SpecModel):
    accepted: Annotated[list[_Entry] | None, "The entries. The last may have been deleted by hand."]
    version: Annotated[str, "The version of the format."] = str(FORMAT_VERSION)


def parse_accepted(text: str, file: str) -> tuple[AcceptedEntry, ...]:
    """Return the entries of an accepted-findings file. An empty file has none.

    Raises:
        InvalidDocument: The text is not valid YAML, or an entry is invalid.
        UsageError: The text is another kind of file, or has an unknown version.
    """
    problems = Problems()
    documents = read_yaml(text, file, problems, known_fields=["accepted"])
    problems.raise_if_any()
    # The keys are not quoted, because a link may have led to an unrelated file that holds a secret.
    if any(not isinstance(raw.data, dict) or "accepted" not in raw.data for raw in documents):
        raise UsageError(f"{file} is not a valid list of accepted findings: it has no `accepted`", hint=_REPAIR_HINT)
    for document in documents:
        version = document.data.get("version", FORMAT_VERSION)
        if str(version) != str(FORMAT_VERSION):
            raise UsageError(
                f"{file} has the version {version!r:.20}, expected {FORMAT_VERSION}",
                hint="use the release of raftchaos that wrote it, or a later one",
            )
    contents = [
        parse_model(_AcceptedFile, document.as_typed(lambda _: True), partial(problems.add, document.origin))
        for document in documents
    ]
    problems.raise_if_any()
    return tuple(entry.as_accepted() for content in filter(None, contents) for entry in content.accepted or ())


def with_findings(accepted: Sequence[AcceptedEntry], findings: Sequence[Finding]) -> list[AcceptedEntry]:
    """Return entries that also accept the findings, and all that has joined them.

    No entry is dropped, because this scan may not have reached it. One whose finding has occurred gets its replay ID,
    and the requests that it lacks.
    """
    entries: dict[str, AcceptedEntry] = {}
    for entry in accepted:
        entries[entry.fingerprint] = _with_requests(entries.get(entry.fingerprint, entry), entry.requests)
    for finding in findings:
        texts = {finding.fingerprint: " ".join(finding.description.text.split())}
        for variant in (finding.as_variant(), *finding.joined):
            new_entry = AcceptedEntry(variant.fingerprint, texts.get(variant.fingerprint, variant.title))
            entry = _with_requests(entries.get(variant.fingerprint, new_entry), variant.requests)
            entries[variant.fingerprint] = replace(entry, replay=variant.replay)
    return list(entries.values())


def _with_requests(entry: AcceptedEntry, requests: Iterable[str]) -> AcceptedEntry:
    further_requests = [request for request in requests if not entry.covers(request)]
    return replace(entry, requests=tuple(sorted({*entry.requests, *further_requests})))


def updated_entries(result: ScanResult, policy: Policy) -> list[AcceptedEntry]:
    """Return the entries of a policy, with new ones for the findings and for each reason that prevents a pass.

    A reason without a name gets none, such as a gap that more time would close.
    """
    entries = {entry.fingerprint: entry for entry in with_findings(policy.accepted, result.findings)}
    for reason in decide(result, dataclasses.replace(policy, accepted=list(entries.values()))).obstacles:
        if reason.name is not None:
            entry = AcceptedEntry(reason.name, describe_reason(reason, result), replay=reason.replay or "")
            requests = [] if reason.weak_request is None else [reason.weak_request]
            entries[reason.name] = _with_requests(entries.get(reason.name, entry), requests)
    return list(entries.values())


def unseen_entries(result: ScanResult, accepted: Sequence[AcceptedEntry]) -> list[AcceptedEntry]:
    """Return the entries of findings whose weakness no trial has shown."""
    seen = [finding.fingerprint for finding in result.findings]
    for finding in result.findings:
        seen += [variant.fingerprint for variant in finding.joined]
    seen += [suspicion.subject for suspicion in result.suspicions if suspicion.severity is not None]
    of_findings = (entry for entry in accepted if not entry.fingerprint.startswith(REASON_PREFIXES))
    return [entry for entry in of_findings if entry.fingerprint not in seen]


def has_run_trial(result: ScanResult, entry: AcceptedEntry) -> bool:
    """Return whether the check of an entry has judged its trial. Without a valid replay ID, that is not known."""
    try:
        replay = Replay.parse(entry.replay)
    except UsageError:
        return False
    cases = [case for case in result.cases if case.check == replay.check]
    is_undecided = any(case.status is CaseStatus.NOT_TESTED and replay.selects_site(case.site) for case in cases)
    return bool(cases) and not is_undecided and replay.trial_id in result.decided_trials


def accepted_document(accepted: Sequence[AcceptedEntry]) -> dict[str, Any]:
    """Return the contents of a file with these entries. They are sorted, so that a diff shows only what was added."""
    items = []
    for entry in sorted(accepted, key=lambda entry: entry.fingerprint):
        item = asdict(entry.as_reported())  # An empty reason is written too, so that the user sees where it belongs.
        if entry.requests:
            item["requests"] = list(entry.requests)
        items.append(item)
    return {"version": FORMAT_VERSION, "accepted": items}
