"""Works out which operations of an OpenAPI document the requests of a scan stand for, whoever has made those."""

from collections.abc import Iterable, Sequence

from raftchaos.scan.inputs.openapi.document import PATH_VARIABLE, Document, Operation, OperationOptions
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import DocumentedOperation, Refusal, SkippedRequest


def scanned_operations(
    document: Document,
    options: OperationOptions,
    request_names: Iterable[str],
    skipped: Iterable[SkippedRequest],
    refusals: Iterable[Refusal] = (),
) -> tuple[DocumentedOperation, ...]:
    """Return all operations of a document, each with the reason why it is left out, if it is.

    Args:
        request_names: The requests and the steps that work, including those of `--url` and `--flow`.
        skipped: The requests that were left out for a known reason.
        refusals: The refusals after which the scan has dropped some of the working requests.
    """
    dropped_names = {name for refusal in refusals for name in refusal.requests}
    dropped = {_operation_of(name, document.operations) for name in dropped_names}
    sent = {_operation_of(name, document.operations) for name in request_names if name not in dropped_names}
    selected = set(document.select(options))
    reasons = {entry.request: entry for entry in skipped}
    operations = []
    for operation in document.operations:
        if operation in sent:
            operations.append(DocumentedOperation(operation.name, operation.writes))
        elif operation in dropped:
            operations.append(DocumentedOperation(operation.name, operation.writes, Gap.REQUEST_REJECTED))
        elif operation in selected:
            entry = reasons.get(operation.name, SkippedRequest(Gap.REQUEST_FAILS, operation.name))
            operations.append(
                DocumentedOperation(operation.name, operation.writes, entry.reason, entry.cause, entry.broken_reference)
            )
        else:
            operations.append(DocumentedOperation(operation.name, operation.writes, Gap.EXCLUDED))
    return tuple(operations)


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
