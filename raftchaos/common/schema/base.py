"""The base class of document sections, and the annotations that declare what their fields accept.

A field is declared as `Annotated[TYPE, ..., "Description."]`. The string documents the field. The other annotations are
msgspec's `Meta` constraints and the classes of this module. Validation, JSON schemas and reference pages are all
derived from these declarations.
"""

import json
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final, NamedTuple, dataclass_transform, get_args

from msgspec import NODEFAULT, Struct, StructMeta, field, structs

from raftchaos.common.schema.violations import Violation

INTERNAL = sentinel("INTERNAL")
"""The annotation of a field that cannot be set in a document."""


class Constraint(NamedTuple):
    """An annotation with a predicate that a value must satisfy, in addition to its type and range."""

    predicate: Callable[[Any], object]
    expected: str
    """A description of the valid values, for the error message."""


class Validator(NamedTuple):
    """An annotation with a function that validates a value and returns the violation that it finds."""

    validate: Callable[[Any], Violation | None]
    """A function that returns the violation, or None if the value is valid."""


class ErrorMessage(NamedTuple):
    """An annotation that replaces all errors within a value by one message.

    `text` describes the valid values. It follows the word "expected" in the message.
    """

    text: str


class Shorthand(NamedTuple):
    """An annotation that allows an alternative notation for a value."""

    expand: Callable[[Any], Any]
    """A function that converts the notation to the regular form, before the value is validated.

    The function receives values of any type, and returns unrecognized values unchanged. To reject a value, it raises
    `ValueError` with a description of the valid values.
    """


class SchemaOverride(Struct, frozen=True, eq=False):
    """An annotation that replaces the JSON schema which would be derived from the type."""

    schema: Mapping[str, Any]


def _as_list(value: Any) -> Any:
    return value if value is None or isinstance(value, list | dict) else [value]


ONE_OR_MORE: Final = Shorthand(_as_list)
"""The annotation of a list that may be written as its single element."""
TEXT_OR_JSON: Final = Shorthand(
    lambda value: json.dumps(value, ensure_ascii=False) if isinstance(value, dict | list) else value
)
"""The annotation of a string that may be written as a mapping or list, which is then encoded as JSON."""
UNIQUE_ITEMS: Final = Constraint(lambda names: len(set(names)) == len(names), "each name once")
"""The annotation of a list that must not contain duplicates."""


class _KeywordOnlyMeta(StructMeta):
    """A metaclass that makes fields keyword-only, so that subclasses can add required fields after optional ones."""

    def __new__(mcs, *args: Any, **options: Any) -> _KeywordOnlyMeta:
        return super().__new__(mcs, *args, **{"kw_only": True, **options})


@dataclass_transform(field_specifiers=(field,), kw_only_default=True, frozen_default=True)
class SpecModel(Struct, metaclass=_KeywordOnlyMeta, frozen=True, rename="camel"):
    """The base class of every mapping in a document.

    Each field is annotated with a description, or with `INTERNAL` if documents cannot set it. Documents spell field
    names in camelCase.
    """

    @classmethod
    def normalize(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        """Rewrite the raw mapping before it is validated. Subclasses override this to accept other notations."""
        return data

    def validate(self) -> Violation | None:
        """Check the rules that involve several fields. Return the violation, or None if there is none.

        This is called only after each field has passed its own validation.
        """
        return None

    def to_document(self) -> dict[str, Any]:
        """Return the fields as plain data, keyed by their names in documents.

        Fields that have their default value are included. Fields that are None are omitted.
        """
        values = ((field.key, getattr(self, field.name)) for field in document_fields(type(self)))
        return {key: _to_plain_data(value) for key, value in values if value is not None}


class FieldInfo(NamedTuple):
    """The declaration of a field that documents can set."""

    name: str
    """The name of the Python attribute."""
    key: str
    """The name in documents."""
    type: Any
    description: str
    required: bool
    default: Any
    """The default value, or None if the field is required."""


@cache
def document_fields(model: type[SpecModel]) -> tuple[FieldInfo, ...]:
    """Return the fields of a model that documents can set.

    Raises:
        TypeError: A field has neither a description nor the annotation `INTERNAL`.
    """
    fields = []
    for struct_field in structs.fields(model):
        markers = get_args(struct_field.type)[1:]
        if INTERNAL in markers:
            continue
        description = next((marker for marker in markers if isinstance(marker, str)), None)
        if description is None:
            raise TypeError(
                f'{model.__name__}.{struct_field.name} needs a description, Annotated[TYPE, "..."], or INTERNAL'
            )
        default = None if struct_field.default is NODEFAULT else struct_field.default
        if struct_field.default_factory is not NODEFAULT:
            default = struct_field.default_factory()
        fields.append(
            FieldInfo(
                name=struct_field.name,
                key=struct_field.encode_name,
                type=struct_field.type,
                description=description,
                required=struct_field.required,
                default=default,
            )
        )
    return tuple(fields)


@cache
def document_keys(model: type[SpecModel]) -> tuple[str, ...]:
    """Return the names of a model's fields, as documents spell them."""
    return tuple(field.key for field in document_fields(model))


def find_nested_model(hint: Any) -> type[SpecModel] | None:
    """Return the model class within a type such as `list[Step]` or `TargetNodes | None`, if there is one."""
    if isinstance(hint, type) and issubclass(hint, SpecModel):
        return hint
    return next(filter(None, map(find_nested_model, get_args(hint))), None)


def _to_plain_data(value: Any) -> Any:
    if isinstance(value, SpecModel):
        return value.to_document()
    if isinstance(value, dict):
        return {key: _to_plain_data(child) for key, child in value.items()}
    return [*map(_to_plain_data, value)] if isinstance(value, list) else value
