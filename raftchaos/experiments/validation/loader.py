"""The entry points that parse and validate documents, and resolve them into experiments.

A *document* is an experiment (`ChaosOrchestration`), a scenario (`ChaosScenario`) or an application, whose requests are
copied into the experiments that refer to its file. To *resolve* an experiment is to look up its scenarios and fill in
its defaults.

This module reads no files. Callers should call `check_size` before reading a file, so that a huge file is never loaded.
Every `InvalidDocument` that is raised here lists all problems at once, each with its file, field path and line.
"""

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.concealment import Concealer
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.errors import (
    ROOT_PATH_TEXT,
    Origin,
    Path,
    Problem,
    Problems,
    format_value,
    invalid_document_error,
)
from raftchaos.common.schema.violations import InvalidSyntax, InvalidValue, MissingField, NotAChoice, SizeLimitExceeded
from raftchaos.common.schema.yaml_loader import RawDocument, read_yaml, validate_with_typed_text
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule
from raftchaos.experiments.spec.documents import ChaosOrchestration, ChaosSuite
from raftchaos.experiments.spec.schedule import ScheduleSpec
from raftchaos.experiments.spec.variables import FROM_ENVIRONMENT_KEY, VariableOverrides, apply_overrides
from raftchaos.experiments.statuses import ConcurrencyPolicy
from raftchaos.experiments.suites import SavedSuite
from raftchaos.experiments.validation.application import (
    expand_references,
    experiment_spec,
    referenced_file,
    without_references,
)
from raftchaos.experiments.validation.document import Document, check_structure, resolve_documents
from raftchaos.experiments.validation.steps import nested_experiment_names
from raftchaos.experiments.validation.suite import resolve_suite

__all__ = [
    "ApplicationFiles",
    "Document",
    "check_size",
    "load_documents",
    "load_files",
    "parse_schedule",
    "parse_submission",
    "parse_suite",
    "resolve",
]


_DOCUMENT_FIELDS: Final = ("apiVersion", "kind", "metadata", "spec")
_NO_OVERRIDES: Final = VariableOverrides()
_REDACTED_VIOLATION: Final = InvalidValue("a different value (pass it with --set to see the details)")
"""The replacement for a violation whose details could reveal the value of an environment variable."""
_ENVIRONMENT_REFERENCE: Final = rf"{FROM_ENVIRONMENT_KEY}\W+(\w+)"
"""The pattern for `fromEnvironment: NAME` in a document's text. Its group captures the variable's name."""


class ApplicationFiles(NamedTuple):
    """The loader's access to the files that experiments name in `spec.application`."""

    read: Callable[[str], str | bytes]
    """A function that returns the content of a file, or raises `UsageError`."""
    override: str | None = None
    """The file that all experiments use, whichever file they name. This is the value of `--application`."""


def check_size(size: int, source: str) -> None:
    """Raise `InvalidDocument` if a file of `size` bytes is too large to be a document."""
    if size > limits.MAX_DOCUMENT_BYTES:
        actual = f"{size:,} bytes"
        expected = f"a document of at most {limits.MAX_DOCUMENT_BYTES:,} bytes"
        raise invalid_document_error([Problem(source, ROOT_PATH_TEXT, 1, actual, SizeLimitExceeded(expected))])


def load_documents(text: str | bytes, source: str) -> list[Document]:
    """Load the documents of one file. Use `load_files` if steps refer to scenarios in other files."""
    return load_files([(source, text)])


def load_files(
    files: Iterable[tuple[str, str | bytes]],
    overrides: VariableOverrides = _NO_OVERRIDES,
    application_files: ApplicationFiles | None = None,
) -> list[Document]:
    """Load and validate the documents of several files, whose steps can refer to each other's scenarios.

    Args:
        files: The name and content of each file.
        overrides: The user's values for the documents' variables.
        application_files: The access to applications. Without it, a reference to an application is a problem.

    Raises:
        InvalidDocument: Any file has a problem. The error names environment variables, but never shows their values.
    """
    files = list(files)
    documents, problems = validate_with_typed_text(partial(_load_and_validate, files, overrides, application_files))
    if problems.recorded and overrides.environment:
        # Environment variables may hold secrets, so error messages must not reveal their values. Load the files again
        # with a placeholder for each value. A problem that differs between the two loads depends on a real value, and
        # is redacted. That includes its `found` field, which describes the invalid value.
        placeholders = {name: _placeholder(name, value) for name, value in overrides.environment.items()}
        problems_with_placeholders = Problems(text_scalars=problems.text_scalars)
        _load_and_validate(
            files,
            VariableOverrides(overrides.settings, placeholders),
            application_files,
            problems_with_placeholders,
        )
        referenced_variables = {name for _, text in files for name in re.findall(_ENVIRONMENT_REFERENCE, str(text))}
        used_variables = sorted(referenced_variables & overrides.environment.keys())
        redacted_value = "a value from " + ", ".join(f"${name}" for name in used_variables)
        safe_violations = {(problem.path, problem.violation) for problem in problems_with_placeholders.recorded}
        for index, problem in enumerate(problems.recorded):
            if problem not in problems_with_placeholders.recorded:
                violation = (
                    problem.violation if (problem.path, problem.violation) in safe_violations else _REDACTED_VIOLATION
                )
                problems.recorded[index] = replace(problem, found=redacted_value, violation=violation, suggestion=None)
    problems.raise_if_any()
    return documents


def _placeholder(name: str, value: str) -> str:
    """Return a stand-in for a value from the environment. That of a URL is a URL, so that the later checks are run."""
    scheme = re.match(r"https?://", value)
    return f"{scheme[0]}localhost" if scheme else f"${name}"


def _load_and_validate(
    files: Sequence[tuple[str, str | bytes]],
    overrides: VariableOverrides,
    application_files: ApplicationFiles | None,
    problems: Problems,
) -> list[Document]:
    raw_documents = [document for source, text in files for document in _read_file(source, text, problems)]
    if application_files is not None:
        raw_documents = _expand_applications(raw_documents, application_files, problems)
    checked_documents = (
        check_structure(apply_overrides(raw_document.data, overrides), raw_document.origin, problems)
        for raw_document in raw_documents
    )
    documents = [document for document in checked_documents if document is not None]
    resolve_documents(documents, problems)
    for document in documents:
        # The suite of a folder gets its experiments only when it is submitted.
        if isinstance(document.model, ChaosSuite) and (document.model.spec.experiments or document.model.spec.services):
            resolve_suite(document, problems)
    # Errors list the files in the order in which they were given, followed by the applications that they refer to.
    positions = {source: position for position, (source, _) in enumerate(files)}
    problems.recorded.sort(key=lambda problem: positions.get(problem.file, len(files)))
    return documents


def _read_file(source: str, text: str | bytes, problems: Problems) -> list[RawDocument]:
    check_size(len(text), source)
    decoded = _decode_text(text, source, problems)
    if decoded is None:
        return []
    check_size(len(decoded.encode(errors="replace")), source)
    problem_count = len(problems.recorded)
    raw_documents = read_yaml(decoded, source, problems, _DOCUMENT_FIELDS)
    if not raw_documents and len(problems.recorded) == problem_count:
        origin = Origin(source, {(): 1})
        problems.add(origin, (), "an empty file", MissingField("a document with apiVersion, kind, metadata and spec"))
    return raw_documents


def _expand_applications(
    documents: Sequence[RawDocument], files: ApplicationFiles, problems: Problems
) -> list[RawDocument]:
    """Return the documents with the requests of their applications in place of the references to them."""
    # An experiment that is a step of another one contributes only its steps, so it must not get probes.
    nested_names = [name for document in documents for name in nested_experiment_names(experiment_spec(document.data))]
    applications: dict[str, RawDocument | None] = {}
    expanded_documents = []
    for document in documents:
        reference = referenced_file(document.data)
        if files.override is not None and experiment_spec(document.data) and _name_of(document) not in nested_names:
            file = posixpath.normpath(files.override)
        elif reference is not None:
            file = posixpath.normpath(posixpath.join(posixpath.dirname(document.origin.file), reference))
        else:
            expanded_documents.append(document)
            continue
        if file not in applications:
            applications[file] = _load_application(file, files, document.origin, problems)
        if (application := applications[file]) is None:
            expanded_documents.append(without_references(document))
        else:
            expanded_documents.append(expand_references(document, application, problems))
    return expanded_documents


def _name_of(document: RawDocument) -> object:
    metadata = document.data.get("metadata")
    return metadata.get("name") if isinstance(metadata, Mapping) else None


def _load_application(file: str, files: ApplicationFiles, referrer: Origin, problems: Problems) -> RawDocument | None:
    """Return the valid Application in a file. If there is none, report the problems and return None."""
    reference_path = ("spec", "application")
    try:
        text = files.read(file)
    except UsageError as error:
        problems.add(referrer, reference_path, f"that {error.message}", InvalidValue("a file with an Application"))
        return None
    # The file's problems are collected separately, because `problems` ignores those that it already contains.
    own_problems = Problems(text_scalars=problems.text_scalars)
    applications = [
        document
        for document in _read_file(file, text, own_problems)
        if isinstance(document.data, Mapping) and document.data.get("kind") == "Application"
    ]
    if len(applications) == 1:
        check_structure(applications[0].data, applications[0].origin, own_problems)
    elif not own_problems.recorded:
        actual = f"{len(applications)} documents of the kind Application in {file}"
        own_problems.add(referrer, reference_path, actual, InvalidValue("exactly one"))
    for problem in own_problems.recorded:
        problems.record(problem)
    return None if own_problems.recorded else applications[0]


def resolve(documents: Sequence[Document]) -> list[ResolvedOrchestration]:
    """Return the experiments among the documents, with all scenarios looked up and all defaults filled in.

    Raises:
        InvalidDocument: A step refers to an unknown scenario, or has an invalid parameter.
    """
    problems = Problems()
    resolved = resolve_documents(documents, problems)
    problems.raise_if_any()
    return resolved


def parse_submission(document: object, source: str, scenarios: Sequence[object] = ()) -> ResolvedOrchestration:
    """Resolve a ChaosOrchestration that was submitted as data, such as JSON.

    Args:
        document: The experiment.
        source: The name to use in error messages in place of a file name.
        scenarios: The scenarios and nested experiments that its steps refer to.

    Raises:
        InvalidDocument: A document is invalid. The problems have paths but no lines.
    """
    problems = Problems()
    origin = Origin(source)
    documents = [_parse_document(document, origin, problems, (), "ChaosOrchestration")]
    for index, scenario in enumerate(scenarios):
        documents.append(
            _parse_document(scenario, origin, problems, ("scenarios", index), "ChaosScenario", "ChaosOrchestration")
        )
    known_documents = [document for document in documents if document is not None]
    resolved = resolve_documents(known_documents, problems)
    secrets = [value for document in known_documents for value in document.environment_values.values()]
    problems.recorded[:] = Concealer.masking(secrets).conceal(problems.recorded)
    problems.raise_if_any()
    return resolved[0]


def parse_suite(document: object, source: str) -> SavedSuite:
    """Resolve a ChaosSuite that was submitted as data, with its experiments inline. Its next due time is not set yet.

    Raises:
        InvalidDocument: The suite or one of its documents is invalid. The problems have paths but no lines.
    """
    problems = Problems()
    suite_document = _parse_document(document, Origin(source), problems, (), "ChaosSuite")
    saved = None if suite_document is None else resolve_suite(suite_document, problems)
    problems.raise_if_any()
    assert saved is not None
    return saved


class ScheduleRequest(NamedTuple):
    """The `schedule` and `concurrencyPolicy` of a submitted document."""

    schedule: ScheduleSpec
    policy: ConcurrencyPolicy

    def to_schedule(self, orchestration: ResolvedOrchestration) -> Schedule:
        """Return the `Schedule` record that the cluster stores. The record's next due time is not set yet."""
        spec = self.schedule
        starting_deadline = spec.starting_deadline_seconds
        history_limit = spec.history_limit
        return Schedule(
            name=orchestration.name,
            orchestration=orchestration,
            timing=spec.to_timing(),
            policy=self.policy,
            starting_deadline_seconds=starting_deadline,
            history_limit=history_limit,
            suspended=spec.suspend,
            run_despite_warnings=spec.run_despite_warnings,
        )


def parse_schedule(document: object) -> ScheduleRequest | None:
    """Return the schedule of a document that `parse_submission` has accepted, or None if it has no schedule."""
    if not isinstance(document, Mapping) or "schedule" not in document["spec"]:
        return None
    valid_document = check_structure(document, Origin(""), Problems())
    if (
        valid_document is None
        or not isinstance(valid_document.model, ChaosOrchestration)
        or valid_document.model.spec.schedule is None
    ):
        return None
    return ScheduleRequest(
        valid_document.model.spec.schedule, ConcurrencyPolicy(valid_document.model.spec.concurrency_policy)
    )


def check_scenario(document: object, source: str) -> None:
    """Validate a ChaosScenario that was submitted as data, and raise `InvalidDocument` if it is invalid."""
    problems = Problems()
    valid_document = _parse_document(document, Origin(source), problems, (), "ChaosScenario")
    resolve_documents([] if valid_document is None else [valid_document], problems)
    problems.raise_if_any()


def _parse_document(data: object, origin: Origin, problems: Problems, prefix: Path, *kinds: str) -> Document | None:
    """Validate the structure of a submitted document, which must be of one of the given kinds.

    `prefix` is prepended to the field path of each problem. If the kind is wrong, the error names only the first of
    `kinds` as the expected one.
    """
    if _is_too_deep(data):
        problems.add(
            origin,
            prefix,
            f"more than {limits.MAX_DOCUMENT_DEPTH} levels",
            SizeLimitExceeded("a less deeply nested document"),
        )
        return None
    document = check_structure(data, origin, problems, prefix)
    if document is not None and document.kind not in kinds:
        problems.add(origin, (*prefix, "kind"), format_value(document.kind), NotAChoice(kinds[:1]))
        return None
    return document


def _decode_text(text: str | bytes, source: str, problems: Problems) -> str | None:
    if isinstance(text, str):
        return text.removeprefix("\ufeff")
    try:
        # Strip the byte order mark by hand, because a sandboxed process cannot import the "utf-8-sig" codec.
        return text.decode().removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        line = text.count(b"\n", 0, error.start) + 1
        actual = f"the byte 0x{text[error.start]:02x}, which is not UTF-8"
        problems.add(Origin(source, {(): line}), (), actual, InvalidSyntax("text in YAML, encoded as UTF-8"))
        return None


def _is_too_deep(data: object) -> bool:
    """Return whether `data` exceeds the nesting limit.

    The traversal is iterative, because recursion could overflow the stack.
    """
    level = [data]
    for _ in range(limits.MAX_DOCUMENT_DEPTH + 1):
        level = [
            child
            for value in level
            if isinstance(value, Mapping | list)
            for child in (value.values() if isinstance(value, Mapping) else value)
        ]
        if not level:
            return False
    return True
