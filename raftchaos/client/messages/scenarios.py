"""The API's responses for the built-in experiment templates."""

from raftchaos.common.schema.api_body import ApiObject, ApiResponse


class Template(ApiObject, frozen=True):
    """An experiment that comes with raftchaos."""

    name: str
    question: str
    """The question that the experiment answers."""
    text: str
    """The experiment as YAML with comments."""


class Templates(ApiResponse, frozen=True, kw_only=True):
    """All built-in experiment templates, sorted by name."""

    templates: tuple[Template, ...]
