"""Works out which operations of an OpenAPI document the requests of a scan stand for, whoever has made those."""

from collections.abc import Collection, Iterable, Sequence
from http import HTTPStatus

from raftchaos.scan.history.classifier import Classifier, is_query
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.inputs.openapi.document import PATH_VARIABLE, Document, Operation, OperationOptions
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import DocumentedOperation, Refusal, SkippedRequest


def scanned_operations(
    document: Document,
    options: OperationOptions,
    request_names: Iterable[str],
    skipped: Iterable[SkippedRequest],
    refusals: Iterable[Refusal] = (),
    ineffective_names: Collection[str] = (),
) -> tuple[DocumentedOperation, ...]:
    """Return all operations of a document, each with the reason why it is left out, if it is.

    Args:
        request_names: The requests and the steps that work, including those of `--url` and `--flow`.
        skipped: The requests that were left out for a known reason.
        refusals: The refusals after which the scan has dropped some of the working requests.
        ineffective_names: The working requests that should write, but were never seen to.
    """
    dropped_names = {name for refusal in refusals for name in refusal.requests}
    known = document.all_operations
    dropped = {_operation_of(name, known) for name in dropped_names}
    ineffective = {_operation_of(name, known) for name in ineffective_names}
    untested_names = dropped_names.union(ineffective_names)
    sent = {_operation_of(name, known) for name in request_names if name not in untested_names}
    selected = set(document.select(options))
    reasons = {entry.request: entry for entry in skipped}
    operations = []
    for operation in known:
        if operation in sent:
            operations.append(DocumentedOperation(operation.name, operation.writes))
        elif operation in dropped:
            operations.append(DocumentedOperation(operation.name, operation.writes, Gap.REQUEST_REJECTED))
        elif operation in selected and operation in ineffective:
            operations.append(DocumentedOperation(operation.name, operation.writes, Gap.NEVER_WROTE))
        elif operation in selected:
            entry = reasons.get(operation.name, SkippedRequest(Gap.REQUEST_FAILS, operation.name))
            operations.append(
                DocumentedOperation(operation.name, operation.writes, entry.reason, entry.cause, entry.broken_reference)
            )
        else:
            operations.append(DocumentedOperation(operation.name, operation.writes, Gap.EXCLUDED))
    return tuple(operations)


def ineffective_writes(knowledge: Knowledge) -> list[str]:
    """Return the working requests that should write, but whose sends without faults have changed nothing.

    A good status proves little, since many services refuse a request with a redirect or with an error page. The writes
    of such a request have got no fault. A POST whose path suggests a query or a login need not write.
    """
    writers = (profile for profile in knowledge.working_profiles if profile.writes)
    candidates = (profile for profile in writers if not is_query(profile.name.rstrip("/")))
    return [profile.name for profile in candidates if not _has_written(profile, knowledge.classifier)]


def ineffective_own_writes(knowledge: Knowledge, requests: Collection[str], steps: Collection[str]) -> list[str]:
    """Return those of the `ineffective_writes` that the user has named as single requests, or as steps of flows.

    A flow may hold steps that are not meant to store anything, such as a logout or a form that is to be rejected. Its
    steps therefore count only if none of them has written. A request that is expected to get an error never counts.
    """
    ineffective = ineffective_writes(knowledge)
    profiles = {profile.name: profile for profile in knowledge.working_profiles}
    writing_steps = (profile for profile in profiles.values() if profile.name in steps and profile.writes)
    has_step_written = any(_has_written(profile, knowledge.classifier) for profile in writing_steps)
    names = [name for name in ineffective if name in requests or (name in steps and not has_step_written)]
    return [name for name in names if (profiles[name].outcome.status or 0) < HTTPStatus.BAD_REQUEST]


def _has_written(profile: RequestProfile, classifier: Classifier) -> bool:
    """Return whether a request has made a write other than those that reads make too, such as that of a session."""
    irregular = [call.example for call in profile.other_calls if call.example.rows_changed != 0]
    writes = [*stored_writes(profile.last_calls), *(write.example for write in profile.effect)]
    writes += filter(may_write, irregular)
    # In Redis, the name of a call does not tell a reader's cache from a writer's data.
    return not all(traits_of(write.protocol).is_database and classifier.is_write_of_readers(write) for write in writes)


def _operation_of(request_name: str, operations: Sequence[Operation]) -> Operation | None:
    """Return the operation that serves a request such as `POST /orders/*/pay (2)`, or None if none does.

    As in OpenAPI, a path without a variable takes precedence over a template that matches too.
    """
    method, _, rest = request_name.partition(" ")
    path = rest.partition(" ")[0].partition("?")[0]
    matches = [
        operation for operation in operations if operation.method == method and _fits_template(path, operation.path)
    ]
    return min(
        matches,
        key=lambda operation: (operation.path != path, len(PATH_VARIABLE.findall(operation.path))),
        default=None,
    )


def _fits_template(path: str, template: str) -> bool:
    segments = path.strip("/").split("/")
    patterns = template.strip("/").split("/")
    if len(segments) != len(patterns):
        return False
    pairs = zip(segments, patterns, strict=True)
    return all(segment == pattern or PATH_VARIABLE.search(pattern) for segment, pattern in pairs)
