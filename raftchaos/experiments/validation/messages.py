"""The bodies of the HTTP API that hold a document, or the result of its validation."""

from typing import Annotated, Any, Final

from msgspec import Meta, field

from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse

_SCHEMA_REF_PREFIX: Final = "#/components/schemas/"


_REFERENCED_DOCUMENT_SCHEMA: Final = {
    "anyOf": [{"$ref": _SCHEMA_REF_PREFIX + kind} for kind in ("ChaosScenario", "ChaosOrchestration")]
}


class PreviewBody(ApiRequestBody, frozen=True):
    """A request to preview what an experiment would do if it were submitted now."""

    document: Annotated[
        Any,
        Meta(description="a ChaosOrchestration", extra_json_schema={"$ref": f"{_SCHEMA_REF_PREFIX}ChaosOrchestration"}),
    ]
    scenarios: Annotated[
        list[Annotated[Any, Meta(extra_json_schema=_REFERENCED_DOCUMENT_SCHEMA)]],
        Meta(description="a list of the ChaosScenario and ChaosOrchestration documents that the steps refer to"),
    ] = field(default_factory=list)
    impersonation: Annotated[
        Impersonation | None, Meta(description="a Kubernetes user, and the namespaces that must not be affected")
    ] = None
    """The Kubernetes user on whose behalf the caller submits the experiment.

    This grants no rights: both the caller and the user must be authorized.
    """


class ProblemView(ApiObject, frozen=True):
    """A problem in the text of an experiment."""

    line: int
    """The line number, starting at 1."""
    path: str
    """The location within the document, such as `spec.steps[1].durationSeconds`."""
    code: str
    """The stable name of this kind of problem, such as `unknown-field`."""
    found: str
    """What the document contains at this location."""
    expected: str
    """What the document should contain instead."""
    suggestion: str | None
    """A guess at what the author meant."""
    message: str
    """`found`, `expected` and `suggestion` combined into a sentence."""


class CheckResponse(ApiResponse, frozen=True):
    """The result of validating a text: its problems, or the experiments that it contains."""

    problems: tuple[ProblemView, ...]
    """The first problems, sorted by line."""
    documents: tuple[PreviewBody, ...]
    """Each experiment with the documents that its steps refer to. The list is empty if there are problems."""
