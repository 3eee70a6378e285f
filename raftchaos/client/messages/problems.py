"""The API's requests and responses for problems, such as an overdue suite or a broken service."""

from typing import Annotated

from msgspec import Meta

from raftchaos.cluster.state.problems import Problem
from raftchaos.common import limits
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse


class ProblemView(ApiObject, frozen=True):
    """Something that has stopped or stays broken, although nobody has asked for that."""

    facts: Problem
    """Its `kind`, the `name` of what it concerns, and its details."""
    summary: str
    remedy: str


class UnfinishedSuiteRun(ApiObject, frozen=True):
    """A suite run that is running, or waits for its turn."""

    id: str
    suite: str
    waiting: bool
    """Whether the run has yet to begin."""


class RepairBody(ApiRequestBody, frozen=True):
    """The declaration that a service which a task has left broken works again."""

    service: Annotated[str, Meta(min_length=1, max_length=limits.MAX_REASON_LENGTH, description="a service's name")]


class RepairResponse(ApiResponse, frozen=True):
    """The service that no longer counts as broken."""

    repaired: str
