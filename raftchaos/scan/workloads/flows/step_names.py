"""Names the steps of a program, so that its author recognizes them. Nothing here performs I/O.

A name is the step's pattern, such as `PUT /REST/2.0/ticket/*`. Steps with the same pattern are numbered, and name the
fields of their bodies that tell them apart, as in `PUT /REST/2.0/ticket/* (2, with Cc)`. No name has a value of a
request, since that may be a secret.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final
from urllib.parse import parse_qsl

from raftchaos.probes.catalog.http_requests import SequenceRequest, parse_json_body
from raftchaos.scan.inputs.declared_requests import MAX_NAME_LENGTH, unique_name
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepKey, display_name

_API_VERSION: Final = re.compile(r"[0-9]{1,2}\.[0-9]{1,2}")
"""A segment of a path that the name of a step keeps, although it has digits."""
_FIELD_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z_.-]{0,23}")
"""A key that may appear in a step's name. A longer one, or one with a digit, may be a value, as in a map of IDs."""
_MAX_NAMED_FIELDS: Final = 2


def name_steps(
    requests: Mapping[StepKey, Sequence[SequenceRequest]],
    patterns: Sequence[RequestPattern],
    taken_names: Collection[str],
) -> dict[StepKey, str]:
    """Return a unique name for each step.

    Args:
        requests: The request of each step in each run, in the order of the steps.
        patterns: All patterns of the program.
        taken_names: The names of other requests, which the steps must not have.
    """
    fields = {key: set.intersection(*map(_body_fields, sends)) for key, sends in requests.items()}
    # The numbers depend neither on versions nor on fields, so that a step keeps its number when these change.
    numbered_names = set(taken_names)
    names = {}
    for key, sends in requests.items():
        pattern, _ = key
        plain_name = display_name(pattern, patterns)[:MAX_NAME_LENGTH]
        numbered_name = unique_name(plain_name, numbered_names)
        numbered_names.add(numbered_name)
        suffix = numbered_name.removeprefix(plain_name)
        common_fields = set.intersection(*(fields[other] for other in requests if other[0] == pattern))
        if own_fields := sorted(fields[key] - common_fields)[:_MAX_NAMED_FIELDS]:
            number = suffix.strip(" ()") or "1"
            suffix = f" ({number}, with {' and '.join(own_fields)})"
        name = _with_versions(plain_name, sends) + suffix
        names[key] = numbered_name if name in taken_names else name
    return names


def _with_versions(name: str, sends: Sequence[SequenceRequest]) -> str:
    """Return a name in which `*` no longer hides a version such as 2.0, if each run has sent the same one."""
    paths = [request.path.partition("?")[0].split("/") for request in sends]
    segments = name.split("/")
    for index, (segment, *sent_segments) in enumerate(zip(segments, *paths, strict=False)):
        version = sent_segments[0]
        if segment == "*" and _API_VERSION.fullmatch(version) and set(sent_segments) == {version}:
            segments[index] = version
    return "/".join(segments)


def _body_fields(request: SequenceRequest) -> set[str]:
    """Return the names of the fields at the top of a JSON object or of a form."""
    body = request.body or ""
    headers = {name.lower(): str(value) for name, value in (request.headers or {}).items()}
    if headers.get("content-type", "").startswith("application/x-www-form-urlencoded"):
        # What precedes the padding of a bare Base64 token is not the name of a field.
        names = [name for name, value in parse_qsl(body) if value != "="]
    else:
        document = parse_json_body(body)
        names = list(document) if isinstance(document, dict) else []
    return {name for name in names if _FIELD_NAME.fullmatch(name)}
