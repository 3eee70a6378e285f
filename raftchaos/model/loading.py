"""Text and foreign data into documents, and documents into what a cluster is asked to do.

Nothing here reads a file: callers ask `check_size` first, so that a huge file is refused unread. Every function
that raises `InvalidDocument` tells all problems at once, each with its file, path and line.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.checking import Document, check_form, check_together
from raftchaos.model.documents import ChaosOrchestration
from raftchaos.model.problems import WHOLE, Origin, Path, Problem, Problems, invalid, shown
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.model.schedule_document import Schedule as ScheduleDocument
from raftchaos.model.schedules import Schedule
from raftchaos.model.statuses import ConcurrencyPolicy
from raftchaos.model.variables import ENVIRONMENT, Given, with_given
from raftchaos.model.violations import InvalidSyntax, InvalidValue, MissingField, NotAChoice, SizeLimitExceeded
from raftchaos.model.yaml_text import read_yaml

__all__ = [
    "Document",
    "check_size",
    "load_documents",
    "load_files",
    "parse_schedule",
    "parse_submission",
    "resolve",
]


_NOTHING: Final = Given()
_WITHHELD: Final = InvalidValue("another; those of --set are shown")
"""Replaces a violation whose facts could reveal a value from the environment."""
_READ: Final = rf"{ENVIRONMENT}\W+(\w+)"


def check_size(size: int, source: str) -> None:
    """Raises InvalidDocument if a file of `size` bytes is too large to be a document."""
    if size > limits.DOCUMENT:
        found = f"{size:,} bytes"
        expected = f"a document of at most {limits.DOCUMENT:,} bytes"
        raise invalid([Problem(source, WHOLE, 1, found, SizeLimitExceeded(expected))])


def load_documents(text: str | bytes, source: str) -> list[Document]:
    """The documents of one file. Steps may name the scenarios of this file only; see `load_files`."""
    return load_files([(source, text)])


def load_files(files: Iterable[tuple[str, str | bytes]], given: Given = _NOTHING) -> list[Document]:
    """The documents of several files (name, text), checked together: steps may name the scenarios of all of them.
    `given` sets their variables.

    Raises InvalidDocument with the problems of all files. It tells nothing of the environment but names.
    """
    files = list(files)
    problems = Problems()
    documents = _loaded(files, given, problems)
    if problems.found and given.environment:
        named = Problems()
        _loaded(files, Given(given.settings, {name: f"${name}" for name in given.environment}), named)
        read = {name for _, text in files for name in re.findall(_READ, str(text))}
        told = f"a value from {', '.join(f'${name}' for name in sorted(read & given.environment.keys()))}"
        known = {(one.path, one.violation) for one in named.found}
        for place, one in enumerate(problems.found):
            if one not in named.found:  # any of its words may be a secret
                violation = one.violation if (one.path, one.violation) in known else _WITHHELD
                problems.found[place] = replace(one, found=told, violation=violation, suggestion=None)
    problems.raise_if_any()
    return documents


def _loaded(files: Iterable[tuple[str, str | bytes]], given: Given, problems: Problems) -> list[Document]:
    documents: list[Document] = []
    for source, text in files:
        check_size(len(text), source)
        decoded = _decoded(text, source, problems)
        if decoded is None:
            continue
        check_size(len(decoded.encode(errors="replace")), source)
        before = len(problems.found)
        raw = read_yaml(decoded, source, problems)
        if not raw and len(problems.found) == before:
            origin = Origin(source, {(): 1})
            problems.add(
                origin, (), "an empty file", MissingField("a document with apiVersion, kind, metadata and spec")
            )
        found = (check_form(with_given(one.data, given), one.origin, problems) for one in raw)
        documents.extend(document for document in found if document is not None)
    check_together(documents, problems)
    return documents


def resolve(documents: Sequence[Document]) -> list[ResolvedOrchestration]:
    """The orchestrations among the documents with every scenario looked up and every default filled in.

    Raises InvalidDocument if a step names a scenario that is not among them, or with a parameter that is wrong.
    """
    problems = Problems()
    resolved = check_together(documents, problems)
    problems.raise_if_any()
    return resolved


def parse_submission(document: object, source: str, scenarios: Sequence[object] = ()) -> ResolvedOrchestration:
    """A ChaosOrchestration that came as data, such as JSON, with the documents that its steps name.

    Raises InvalidDocument; its problems have paths and no lines.
    """
    problems = Problems()
    origin = Origin(source)
    documents = [_parsed(document, origin, problems, (), "ChaosOrchestration")]
    for index, scenario in enumerate(scenarios):
        documents.append(
            _parsed(scenario, origin, problems, ("scenarios", index), "ChaosScenario", "ChaosOrchestration")
        )
    resolved = check_together([document for document in documents if document is not None], problems)
    problems.raise_if_any()
    return resolved[0]


class Scheduled(NamedTuple):
    """When a document is to run."""

    schedule: ScheduleDocument
    policy: ConcurrencyPolicy

    def of(self, orchestration: ResolvedOrchestration) -> Schedule:
        """As the cluster keeps it, but for when it is due next."""
        said = self.schedule
        patience = said.starting_deadline_seconds
        history = said.history_limit
        return Schedule(
            orchestration.name, orchestration, said.when(), self.policy, patience, history, suspended=said.suspend
        )


def parse_schedule(document: object) -> Scheduled | None:
    """The schedule of a document that `parse_submission` has taken; None if it runs at once."""
    if not isinstance(document, Mapping) or "schedule" not in document["spec"]:
        return None
    known = check_form(document, Origin(""), Problems())
    if known is None or not isinstance(known.model, ChaosOrchestration) or known.model.spec.schedule is None:
        return None
    return Scheduled(known.model.spec.schedule, ConcurrencyPolicy(known.model.spec.concurrency_policy))


def check_scenario(document: object, source: str) -> None:
    """A ChaosScenario that came as data. Raises InvalidDocument."""
    problems = Problems()
    found = _parsed(document, Origin(source), problems, (), "ChaosScenario")
    check_together([] if found is None else [found], problems)
    problems.raise_if_any()


def _parsed(data: object, origin: Origin, problems: Problems, prefix: Path, *kinds: str) -> Document | None:
    if _too_deep(data):
        problems.add(
            origin, prefix, f"more than {limits.DOCUMENT_DEPTH} levels", SizeLimitExceeded("a document of a few levels")
        )
        return None
    document = check_form(data, origin, problems, prefix)
    if document is not None and document.kind not in kinds:
        problems.add(origin, (*prefix, "kind"), shown(document.kind), NotAChoice(kinds[:1]))
        return None
    return document


def _decoded(text: str | bytes, source: str, problems: Problems) -> str | None:
    if isinstance(text, str):
        return text.removeprefix("\ufeff")
    try:
        return text.decode().removeprefix("\ufeff")  # a codec of its own could not be loaded in the sandbox
    except UnicodeDecodeError as error:
        line = text.count(b"\n", 0, error.start) + 1
        found = f"the byte 0x{text[error.start]:02x}, which is no UTF-8"
        problems.add(Origin(source, {(): line}), (), found, InvalidSyntax("text in YAML, encoded as UTF-8"))
        return None


def _too_deep(data: object) -> bool:
    """Whether data nests deeper than documents do; without recursion, for it may nest deeper than Python does."""
    level = [data]
    for _ in range(limits.DOCUMENT_DEPTH + 1):
        level = [
            inner
            for value in level
            if isinstance(value, Mapping | list)
            for inner in (value.values() if isinstance(value, Mapping) else value)
        ]
        if not level:
            return False
    return True
