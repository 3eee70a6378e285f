"""The values that a scan must keep out of its reports, even if the service logs them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl

from raftchaos.model.http_requests import parse_json_body
from raftchaos.scan.evidence.redaction import secrets_in
from raftchaos.scan.plan import ScanPlan
from raftchaos.scan.workloads.http.sources import DeclaredRequest

_DOTENV_LINE: Final = re.compile(r"""(\w+) *= *["']?([^\s"']+)""")
_MIN_VALUE_LENGTH: Final = 8
"""A shorter value of a request is usually a word such as `orders`. It counts only if it is named like a credential."""


def known_secrets(plan: ScanPlan, requests: Iterable[DeclaredRequest]) -> list[str]:
    """Return the credentials in the environment, the command and the secret files, and the values of the requests."""
    secrets = secrets_in(os.environ) + secrets_in({"command": " ".join(plan.command)})
    if os.path.isfile(".env") and os.access(".env", os.R_OK):
        secrets += secrets_in(dict(_DOTENV_LINE.findall(Path(".env").read_text(errors="replace"))))
    data: list[object] = [dict(plan.openapi_headers), dict(plan.operations.path_values)]
    if plan.application is not None:
        data.append(plan.application.spec.headers)
    for step in (step for request in requests for step in request.steps):
        body = parse_json_body(step.body) or dict(parse_qsl(str(step.body)))
        data += [step.headers, step.form, body, dict(parse_qsl(step.path.partition("?")[2]))]
    for name, value in _named_texts(data):
        secrets += [value] if len(value) >= _MIN_VALUE_LENGTH else secrets_in({name: value})
    files = () if plan.secret_dir is None else plan.secret_dir.glob("*/*")
    readable_files = (file for file in files if file.is_file() and os.access(file, os.R_OK))
    return secrets + [file.read_text(errors="replace").strip() for file in readable_files]


def _named_texts(data: object, name: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(data, str):
        yield name, data
    elif isinstance(data, dict):
        for key, value in data.items():
            yield from _named_texts(value, str(key))
    elif isinstance(data, list):
        for item in data:
            yield from _named_texts(item, name)
