"""Keeps the text in a planned experiment as it is, although `{{` begins an expression in any experiment's spec.

A name, a URL, a request's body or a command may have these braces. They are written as a reference to a variable.
"""

import json
from typing import Any, Final

from raftchaos.onboarding.http_request import Json

_BRACES: Final = "{{"
_VARIABLE: Final = "braces"


def literal_spec(spec: Json, application: Json | None) -> Json:
    """Return a spec without expressions of its own, with the variable that `as_literal(application)` needs too."""
    if _BRACES not in json.dumps([spec, application]):
        return spec
    return {"variables": {_VARIABLE: _BRACES}, **as_literal(spec)}


def as_literal(value: Any) -> Any:
    """Return plain data that is itself again after the substitution of its expressions."""
    if isinstance(value, str):
        return value.replace(_BRACES, "{{ " + _VARIABLE + " }}")
    if isinstance(value, dict):
        return {key: as_literal(child) for key, child in value.items()}
    if isinstance(value, list):
        return [as_literal(child) for child in value]
    return value
