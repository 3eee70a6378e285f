"""The values that a scan must keep out of its reports, even if the service logs them."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl

from msgspec.structs import replace

from raftchaos.scan.inputs.declared_requests import DeclaredRequest, body_fields, named_texts
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.secrets.env_files import secrets_in_env_files
from raftchaos.scan.secrets.redaction import Redactor, secrets_in, secrets_in_command

_MIN_VALUE_LENGTH: Final = 8
"""The length from which any value of a request counts as a secret.

A shorter value is usually a word such as `orders`, and counts only if it is named like a credential.
"""


def known_secrets(plan: ScanPlan, requests: Iterable[DeclaredRequest]) -> list[str]:
    """Return the credentials in the environment, the command and the secret files, and the values of the requests."""
    secrets = secrets_in(os.environ) + secrets_in_command(plan.command) + secrets_in_env_files(Path(), plan.command)
    secrets += filter(None, plan.passwords_by_database.values())
    data: list[object] = [dict(plan.openapi_headers), dict(plan.operations.path_values)]
    if plan.application is not None:
        data.append(plan.application.spec.headers)
    for step in (step for request in requests for step in request.steps):
        data += [step.headers, step.form, body_fields(step), dict(parse_qsl(step.path.partition("?")[2]))]
    secrets += secrets_in_data(data) + secrets_in_command(plan.flows)
    files = () if plan.secret_dir is None else plan.secret_dir.glob("*/*")
    readable_files = (file for file in files if file.is_file() and os.access(file, os.R_OK))
    return secrets + [file.read_text(errors="replace").strip() for file in readable_files]


def secrets_in_data(data: object) -> list[str]:
    """Return the texts within the fields of a request that may be secrets."""
    secrets = []
    for name, value in named_texts(data):
        secrets += [value] if len(value) >= _MIN_VALUE_LENGTH else secrets_in({name: value})
    return secrets


class MaskingSession:
    """A `ScanSession` whose trace has no known secret in the path of a call, or in the name of a client.

    These names end up in findings, fingerprints and cases. The faults that select a call get its real name back.
    """

    def __init__(self, session: ScanSession, secrets: Iterable[str]) -> None:
        self._session = session
        # A short secret is often a word such as the service's name, which would make the paths unreadable.
        self._redactor = Redactor(secret for secret in secrets if len(secret) >= _MIN_VALUE_LENGTH)
        self._real_names: dict[str, str] = {}

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        trace = await self._session.exchange([self._with_real_names(fault) for fault in faults], sought_values)
        calls = (
            replace(call, name=self._mask(call.name), previous_name=self._mask(call.previous_name))
            for call in trace.calls
        )
        clients = (replace(client, library=self._redactor.known_secrets(client.library)) for client in trace.clients)
        return replace(trace, calls=tuple(calls), clients=tuple(clients))

    def _mask(self, name: str) -> str:
        if "/" not in name or (masked := self._redactor.known_secrets(name)) == name:
            return name
        while self._real_names.setdefault(masked, name) != name:  # Two calls may differ only in their secrets.
            masked += "'"
        return masked

    def _with_real_names(self, fault: TrialFault) -> TrialFault:
        if "call" not in fault.parameters:
            return fault
        selector = {
            key: self._real_names.get(value, value) if key in ("name", "after") else value
            for key, value in fault.parameters["call"].items()
        }
        return replace(fault, parameters={**fault.parameters, "call": selector})
