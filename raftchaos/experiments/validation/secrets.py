"""Finds the secret values of an experiment, and refuses the places in which a secret could not be kept.

A value is secret if it comes from the user's environment, or if a variable supplies it to a header for credentials.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.common.concealment import MASK, MIN_SECRET_LENGTH, Concealer
from raftchaos.common.schema.errors import Path
from raftchaos.common.schema.violations import InvalidValue
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.secrets import placeholder, without_secrets
from raftchaos.experiments.validation.faults import ValidationContext
from raftchaos.probes.catalog.http_requests import PLACEHOLDER

_CREDENTIAL_HEADER: Final = re.compile(r"authorization$|api-?key$|(token|secret|password|-auth)$", re.IGNORECASE)
_CREDENTIAL_COOKIE: Final = re.compile(r"(sess|sid|token|auth)[^=;]*=", re.IGNORECASE)
_FIELDS_WITH_REQUESTS: Final = ("steadyState", "hooks", "load")
_FIELDS_WITH_FREE_KEYS: Final = ("variables", "expect", "body", "arguments")
"""The fields in which a key such as `headers` or `command` does not have its usual meaning."""


def reject_secret_arguments(
    context: ValidationContext, spec: Mapping[str, Any], source_spec: Mapping[str, Any], secrets: Mapping[str, str]
) -> None:
    """Report each argument of a command that has a secret value, since every user of a node can read arguments.

    `context.path` is the path of the rendered `spec`. An argument that is the same in `source_spec` has no expression.
    """
    written_texts = dict(_texts(source_spec, ()))
    for path, text in _texts(spec, ()):
        match path:
            case (*_, "parameters", "command", int(position)) if position > 0 and written_texts.get(path) != text:
                for name, value in secrets.items():
                    if Concealer({value: MASK}).conceal(text) != text:
                        violation = InvalidValue(
                            "no secret among a command's arguments, which every user of the node can read; let the "
                            "command read it from a file, or pass a value that is no secret with --set"
                        )
                        actual = f"a value from {placeholder(name)}"
                        context.problems.add(context.origin, (*context.path, *path), actual, violation)


def find_header_credentials(
    context: ValidationContext, spec: Mapping[str, Any], source_spec: Mapping[str, Any]
) -> dict[str, str]:
    """Return the credentials that variables supply to headers, by a unique name, and report the literal ones.

    Args:
        context: Its path is that of the spec.
        spec: The spec with the values of its expressions.
        source_spec: The spec as it was written.
    """
    written_texts = dict(_texts(source_spec, ()))
    names_by_value: dict[str, str] = {}
    for path, value in _texts(spec, ()):
        match path:
            case (field, *_, "headers", str(header)) if field in _FIELDS_WITH_REQUESTS:
                if not _is_credential(header, value):
                    continue
                if written_texts.get(path) == value:
                    violation = InvalidValue(
                        "{valueFrom: NAME}, or a variable with {fromEnvironment: NAME}, so that no backup holds it"
                    )
                    context.problems.add(context.origin, (*context.path, *path), "a literal credential", violation)
                is_taken = header in names_by_value.values()
                names_by_value.setdefault(value, f"{header}-{len(names_by_value) + 1}" if is_taken else header)
    return {name: value for value, name in names_by_value.items()}


def with_secrets(
    experiment: ResolvedOrchestration, from_environment: Mapping[str, str], from_headers: Mapping[str, str]
) -> ResolvedOrchestration:
    """Return the experiment with those secrets that it needs in order to run."""
    secrets = {name: value for name, value in from_environment.items() if _contains(experiment, name, value)}
    concealer = Concealer.masking(secrets.values())
    secrets |= {name: value for name, value in from_headers.items() if concealer.conceal(value) == value}
    return replace(experiment, secrets=secrets)


def _contains(experiment: ResolvedOrchestration, name: str, value: str) -> bool:
    concealed = without_secrets(replace(experiment, secrets={name: value}))
    return replace(concealed, secrets={}).packed != experiment.packed


def _is_credential(header: str, value: str) -> bool:
    """Return whether a header seems to hold a credential itself, and not a value that a login has captured."""
    _scheme, _, credential = value.rpartition(" ")
    if PLACEHOLDER.search(value):
        return False
    if header.lower() == "cookie":
        return _CREDENTIAL_COOKIE.search(value) is not None
    return _CREDENTIAL_HEADER.search(header) is not None and len(credential) >= MIN_SECRET_LENGTH


def _texts(value: Any, path: Path) -> Iterator[tuple[Path, str]]:
    """Yield the strings in a part of a spec, each with its path."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, Mapping):
        for key, child in value.items():
            if key not in _FIELDS_WITH_FREE_KEYS:
                yield from _texts(child, (*path, key))
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from _texts(child, (*path, index))
