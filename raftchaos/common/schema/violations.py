"""The ways in which a value in a document can be invalid.

A validator returns a `Violation`, or None if the value is valid. Each class has a stable code, and its fields hold
machine-readable details. `raftchaos.common.schema.errors` adds the file, path and line, and
`raftchaos.common.schema.error_text` formats the message.

Some rules are specific to one section of a document, such as "either bytes or percent". The code that checks such a
rule describes it in the violation's `requirement`, a noun phrase that completes "expected ...". Requirements are only
displayed, never parsed.
"""

from typing import Literal

from msgspec import Struct

Comparison = Literal["above", "atLeast", "below", "atMost"]


class Violation(Struct, frozen=True, tag_field="code", omit_defaults=True):
    """Base class of all violations. The tag of a subclass is its code."""

    @property
    def code(self) -> str:
        """The stable name of this kind of violation."""
        return str(self.__struct_config__.tag)


class RuleViolation(Violation, frozen=True):
    """Base class of the violations whose rule is described in words."""

    requirement: str


class InvalidSyntax(RuleViolation, frozen=True, tag="invalid-syntax"):
    """The text is not in the subset of YAML that documents use."""


class UnsupportedFormat(RuleViolation, frozen=True, tag="unsupported-format"):
    """The document is in another tool's format, and raftchaos cannot import it."""


class InvalidExpression(RuleViolation, frozen=True, tag="invalid-expression"):
    """An expression cannot be parsed or evaluated."""


class MissingField(RuleViolation, frozen=True, tag="missing-field"):
    """A required field or value is absent."""


class WrongType(RuleViolation, frozen=True, tag="wrong-type"):
    """The value does not have the type that its field requires."""


class InvalidValue(RuleViolation, frozen=True, tag="invalid-value"):
    """The value has the right type, but breaks a rule of its field."""


class FieldConflict(RuleViolation, frozen=True, tag="conflict"):
    """Values that are individually valid conflict with each other."""


class DuplicateName(RuleViolation, frozen=True, tag="duplicate"):
    """A name that must be unique is already in use."""


class SizeLimitExceeded(RuleViolation, frozen=True, tag="too-large"):
    """The document, or a part of it, exceeds a limit of raftchaos."""


class ForbiddenByPolicy(RuleViolation, frozen=True, tag="forbidden"):
    """The document is valid, but the settings of the Kubernetes operator forbid it."""


class ExclusiveFields(Violation, frozen=True, tag="mutually-exclusive"):
    """Two mutually exclusive fields are both set."""

    fields: tuple[str, str]


class OutOfRange(Violation, frozen=True, tag="out-of-range"):
    """A number is out of range. `comparison` and `limit` state the valid range: "atLeast" and 1 mean at least 1."""

    comparison: Comparison
    limit: float


class WrongLength(Violation, frozen=True, tag="wrong-length"):
    """A text, list or mapping is too short or too long. `comparison` and `limit` state the valid length."""

    comparison: Literal["atLeast", "atMost"]
    limit: int
    unit: Literal["characters", "entries"]


class NoMatchingForm(Violation, frozen=True, tag="no-matching-form"):
    """The field accepts several forms, and the value matches none. `alternatives` holds their violations."""

    alternatives: tuple[Violation, ...]


class ChoiceViolation(Violation, frozen=True):
    """Base class of the violations in which a word is not among `choices`."""

    choices: tuple[str, ...]
    requirement: str = ""
    """A description of the valid values, for when `choices` is empty or not self-explanatory."""


class UnknownField(ChoiceViolation, frozen=True, tag="unknown-field"):
    """A mapping has a field that its type does not declare."""


class NotAChoice(ChoiceViolation, frozen=True, tag="not-a-choice"):
    """The value is not one of the fixed words that its field accepts."""


class UnknownReference(ChoiceViolation, frozen=True, tag="unknown-reference"):
    """The value names a fault, scenario, probe, variable or similar thing that does not exist."""
