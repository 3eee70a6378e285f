"""The options with which `raftchaos init` scans flows: those of the user, and those from an OpenAPI document.

An experiment cannot run a flow, and does not know a document's login. So unless the user names requests, the
experiments probe reads that the scan has sent, and that turn out to work by themselves.
"""

import re
from collections.abc import Collection, Mapping
from typing import Final

from raftchaos.cli.remembered_options import Options, select
from raftchaos.common.errors import UsageError
from raftchaos.onboarding.application import ApplicationInput, draft_application
from raftchaos.onboarding.credentials import command_has_credential
from raftchaos.onboarding.http_request import HttpRequest
lazy from raftchaos.onboarding.application import ApplicationDraft
lazy from raftchaos.onboarding.experiments import HealthCriteria
lazy from raftchaos.scan.results.scan_result import ScanResult

_FIXED_READ: Final = re.compile(r"GET (/[\w./-]*)")
"""The name of a read whose path has no variable."""
_REFINEMENTS: Final = {"openapi": ("include", "exclude", "user"), "compose": ("compose-options",)}
"""The settings of a scan that others depend on, each with those others."""


def check_flow_options(typed: Options, options: Options) -> None:
    """Raise `UsageError` unless a run's options fit together, and the typed ones can be saved in a committed file."""
    if "openapi" not in options and select(typed, ["allow-writes", "include", "exclude"]):
        raise UsageError("--allow-writes, --include and --exclude apply only to --openapi")
    for required, names in _REFINEMENTS.items():
        if required not in options and (left_over := [name for name in names if name in options.keys() - typed.keys()]):
            raise UsageError(
                f"the earlier --{left_over[0]} applies only to --{required}",
                hint="add " + " ".join(f"--forget {name}" for name in left_over),
            )
    if any(command_has_credential([flow]) for flow in typed.get("flow", ())):
        hint = "let it read that from the environment, as in --flow './checkout.sh --token $TOKEN'"
        raise UsageError("--flow seems to contain a credential, so it cannot be saved", hint=hint)
    if command_has_credential([typed.get("openapi", "")]):
        hint = "download the document, and name the file"
        raise UsageError("--openapi seems to contain a credential, so it cannot be saved", hint=hint)
    if "openapi" in typed and "login" in typed:
        raise UsageError("--login does not apply to --openapi, whose document describes the login", hint="leave it out")


def names_flows(settings: Mapping[str, object]) -> bool:
    """Return whether the settings of a scan have flows, so that it needs no other requests."""
    return bool(settings.get("flow") or settings.get("openapi"))


def dependencies_of(result: ScanResult, names: Collection[str]) -> set[str]:
    """Return the dependencies that the requests with these names call without faults."""
    return {call.dependency for request in result.requests if request.name in names for call in request.calls}


def fixed_reads(result: ScanResult) -> list[str]:
    """Return the names of the scanned reads that call a dependency, and whose path is always the same."""
    reads = (request for request in result.requests if request.calls and not request.writes)
    return [request.name for request in reads if _FIXED_READ.fullmatch(request.name)]


async def draft_from_reads(
    name: str, origin: str, result: ScanResult, criteria: HealthCriteria
) -> ApplicationDraft | None:
    """Return an application with a read for each dependency that has one which works without a login, or else None."""
    requests = []
    covered: set[str] = set()
    for read in fixed_reads(result):
        dependencies = dependencies_of(result, [read])
        if dependencies <= covered:
            continue
        request = HttpRequest(origin + read.removeprefix("GET "))
        (trial,) = (await draft_application(name, ApplicationInput([request]), criteria)).trials
        shows_login = trial.visit is not None and trial.visit.destination.html.login_form is not None
        if trial.is_good and trial.request.url == request.url and not shows_login:
            requests.append(request)
            covered |= dependencies
    return await draft_application(name, ApplicationInput(requests), criteria) if requests else None
