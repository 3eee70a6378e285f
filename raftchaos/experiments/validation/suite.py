"""Validation of a ChaosSuite together with the documents that it contains."""

import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.common.concealment import Concealer
from raftchaos.common.schema.errors import Problems, format_value
from raftchaos.common.schema.violations import (
    FieldConflict,
    InvalidValue,
    NotAChoice,
    SizeLimitExceeded,
    UnknownReference,
)
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.spec.documents import ChaosSuite
from raftchaos.experiments.spec.suite import SuiteSpec
from raftchaos.experiments.suites import MAX_SUITE_EXPERIMENTS, ResolvedSuite, SavedSuite, SystemPart
from raftchaos.experiments.validation.document import Document, check_structure, resolve_documents
from raftchaos.experiments.validation.suite_plan import resolve_plan

_MEMBER_KINDS: Final = ("ChaosOrchestration", "ChaosScenario")
_DIGEST_LENGTH: Final = 12


def resolve_suite(document: Document, problems: Problems) -> SavedSuite | None:
    """Validate the experiments of a ChaosSuite, and return the suite with its schedule, or None after a problem."""
    if not isinstance(document.model, ChaosSuite):
        return None
    initial_problem_count = len(problems.recorded)
    spec = document.model.spec
    members = _check_members(document, spec, problems)
    experiments = resolve_documents(members, problems)
    secrets = [value for member in members for value in member.environment_values.values()]
    problems.recorded[:] = Concealer.masking(secrets).conceal(problems.recorded)
    if len(problems.recorded) == initial_problem_count:
        _check_count(document, spec, experiments, problems)
        _check_dependency_names(document, spec, problems)
        _check_planning_fields(document, spec, problems)
    if len(problems.recorded) > initial_problem_count:
        return None
    known = None if spec.known is None else tuple(SystemPart(part.service, part.dependency) for part in spec.known)
    suite = ResolvedSuite(
        name=document.name,
        experiments=tuple(map(_with_digest, experiments)),
        description=spec.description,
        known=known,
        window_seconds=spec.window_seconds,
        may_restart_services="restartService" in spec.allow,
        plan=resolve_plan(spec, document.data.get("spec") or {}, document.model.metadata.namespace),
    )
    return SavedSuite(suite, _resolve_schedule(document.name, spec))


def _check_members(suite: Document, spec: SuiteSpec, problems: Problems) -> list[Document]:
    """Return the documents of a suite whose kind it can hold."""
    members = []
    for index, data in enumerate(spec.experiments):
        path = (*suite.prefix, "spec", "experiments", index)
        member = check_structure(data, suite.origin, problems, path)
        if member is None:
            continue
        if member.kind not in _MEMBER_KINDS:
            problems.add(suite.origin, (*path, "kind"), format_value(member.kind), NotAChoice(_MEMBER_KINDS))
            continue
        if member.model is not None and member.data["spec"].get("schedule") is not None:
            violation = FieldConflict("no schedule of its own, because the suite decides when an experiment runs")
            problems.add(suite.origin, (*path, "spec", "schedule"), "a schedule", violation)
        members.append(member)
    return members


def _check_count(
    suite: Document, spec: SuiteSpec, experiments: Sequence[ResolvedOrchestration], problems: Problems
) -> None:
    path = (*suite.prefix, "spec", "experiments")
    count = len(experiments) + len(spec.saved_experiments)
    if not count and spec.services is None:
        problems.add(suite.origin, path, "no experiment", InvalidValue("a ChaosOrchestration, or `services`"))
    elif count > MAX_SUITE_EXPERIMENTS:
        expected = f"at most {MAX_SUITE_EXPERIMENTS} handwritten ones; `raftchaos init --all` converts generated ones"
        problems.add(suite.origin, path, f"{count} experiments", SizeLimitExceeded(expected))


def _check_planning_fields(suite: Document, spec: SuiteSpec, problems: Problems) -> None:
    """Check that a suite without `services` has no setting for planned cells, which would have no effect."""
    if spec.services is not None:
        return
    path = (*suite.prefix, "spec")
    violation = FieldConflict("that only beside `services`, because a handwritten experiment has its own settings")
    for index, consent in enumerate(spec.allow):
        if consent != "restartService":
            problems.add(suite.origin, (*path, "allow", index), consent, violation)


def _check_dependency_names(suite: Document, spec: SuiteSpec, problems: Problems) -> None:
    """Check that the options of each service name its listed dependencies. A misspelled one would have no effect."""
    for name, service in (spec.services or {}).items():
        names_by_field = {
            "optional": service.optional,
            "http": service.http,
            "dnsNames": list(service.dns_names),
            "restartCommands": [other for other in service.restart_commands if other != name],
        }
        violation = UnknownReference(tuple(service.dependencies), f"one of the dependencies of {name}")
        for field, names in names_by_field.items():
            path = (*suite.prefix, "spec", "services", name, field)
            for unknown in (other for other in names if other not in service.dependencies):
                problems.add(suite.origin, path, format_value(unknown), violation, word=unknown)


def _with_digest(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return an experiment whose cell has the digest by which a later run sees that it has changed.

    A repair is the user's word for one run, so an experiment that may run every week must not carry one.
    """
    experiment = replace(experiment, repaired_services=())
    if experiment.cell is None:
        return experiment
    cell = replace(experiment.cell, run_started_ms=None, source_digest=None)
    digest = hashlib.sha256(replace(experiment, cell=cell).packed).hexdigest()[:_DIGEST_LENGTH]
    return replace(experiment, cell=replace(cell, source_digest=digest))


def _resolve_schedule(name: str, spec: SuiteSpec) -> SuiteSchedule | None:
    if spec.schedule is None:
        return None
    return SuiteSchedule(
        name=name,
        timing=spec.schedule.to_timing(),
        starting_deadline_seconds=spec.schedule.starting_deadline_seconds,
        history_limit=spec.schedule.history_limit,
        suspended=spec.schedule.suspend,
        run_despite_warnings=spec.schedule.run_despite_warnings,
    )
