"""Tries the URLs that `raftchaos init --all` is given without a service, and adds them and such audits to `checks`."""

import asyncio
import contextlib
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.cli.init.application import ApplicationOptions, health_criteria
from raftchaos.cli.init.files import print_notes
from raftchaos.cli.init.service import draft_healthy_application, secret_folder
from raftchaos.cli.init.settings import parse_audit
from raftchaos.cli.init.suite_applications import TriedApplication
from raftchaos.cli.remembered_options import Options
from raftchaos.common.errors import Refused, UsageError
from raftchaos.common.schema.error_text import format_expectation
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import NotServing, ProbeFailure, UnexpectedGrpcStatus
from raftchaos.onboarding.http_request import Json, origin_of
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog import grpc
from raftchaos.probes.catalog.base import is_url
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.suites.planning.suite_file import as_list
lazy from raftchaos.probes.runtime.runner import create_prober, run_probe_once

_GRPC_SCHEME: Final = re.compile(r"grpc(s?)://")
_GRPC_TIMEOUT_SECONDS: Final = 5
_SECRETS_NAME: Final = "checks"
_SESSION_FIELDS: Final = ("login", "caFile")


class TriedChecks(NamedTuple):
    """New entries of a suite's `checks`."""

    entries: Sequence[Json] = ()
    applications: Sequence[TriedApplication] = ()
    """The requests that were tried, with their credentials."""


def try_checks(folder: Path, options: Options, *, password_stdin: bool = False) -> TriedChecks:
    """Return the checks that some options describe. An audit is not tried, because that would queue a job.

    Raises:
        UsageError: The options do not fit together.
        Refused: A request gets an error.
    """
    urls = options.get("url", ())
    given = ApplicationOptions.of(options, password_stdin=password_stdin and "user" in options)
    given = given._replace(urls=[url for url in urls if not _GRPC_SCHEME.match(url)])
    if not given.urls and (given.headers or given.user):
        raise UsageError("--header and a login need an HTTP URL", hint="give the check its `headers` in the file")
    trusted = {} if given.ca_file is None else {"caFile": str(given.ca_file)}
    entries = [_tried_call(url, trusted) for url in urls if _GRPC_SCHEME.match(url)]
    applications = []
    spec: Json | None = None
    if given.urls:
        draft = draft_healthy_application(_SECRETS_NAME, given, health_criteria(options))
        spec = draft.document["spec"]
        entries += [_request_check(spec, request) for request in spec["requests"]]
        applications.append(TriedApplication(spec, draft, secret_folder(_SECRETS_NAME, folder / _SECRETS_NAME)))
    for write, read in options.get("audit", ()):
        audit = parse_audit(write, read) | trusted
        is_same_server = spec is not None and origin_of(audit["url"]) == spec["baseUrl"]
        entries.append(_with_session(audit, spec) if spec is not None and is_same_server else audit)
    return TriedChecks(entries, applications)


def add_checks(spec: Json, entries: Sequence[Json]) -> None:
    """Add checks to a suite's spec. One for the same request is updated, and keeps its other fields."""
    checks = as_list(spec.get("checks"))
    for entry in entries:
        index = next((index for index, check in enumerate(checks) if _identity(check) == _identity(entry)), None)
        if index is None:
            checks.append(entry)
            continue
        expect = (checks[index].get("expect") or {}) | entry.get("expect", {})
        checks[index] = checks[index] | entry | ({"expect": expect} if expect else {})
    if checks:
        spec["checks"] = checks


def _identity(check: Json) -> tuple[object, ...]:
    last_request = (check.get("sequence") or [check])[-1]
    return check["url"], last_request.get("path"), last_request.get("method", "GET"), "read" in check


def _request_check(application: Json, request: Json) -> Json:
    fields = {key: value for key, value in request.items() if key not in ("name", "path")}
    return _with_session({"url": application["baseUrl"] + request.get("path", ""), **fields}, application)


def _with_session(check: Json, application: Json) -> Json:
    headers = {**application.get("headers", {}), **check.get("headers", {})}
    session = {key: application[key] for key in _SESSION_FIELDS if key in application}
    return check | session | ({"headers": headers} if headers else {})


def _tried_call(text: str, trusted: Json) -> Json:
    """Return the check for a value such as grpc://HOST:PORT. Raises `UsageError`, or `Refused` for an error."""
    url = _GRPC_SCHEME.sub(r"http\1://", text, count=1)
    if not is_url(url):
        raise UsageError("found an invalid gRPC address in --url, expected grpc://HOST:PORT, or grpcs:// with TLS")
    if violation := grpc.GrpcParameters(url=url).validate():
        raise UsageError(f"found an invalid gRPC address in --url, expected {format_expectation(violation)}")
    parameters = {"url": url, **trusted}
    failure = asyncio.run(_call_once(parameters))
    if isinstance(failure, UnexpectedGrpcStatus | NotServing):
        raise Refused(
            f"the call of {text} failed: {describe_failure(failure)}",
            hint=f"name a method that takes an empty message, as in {origin_of(url).replace('http', 'grpc', 1)}"
            "/shop.Cart/List, or write a check with `type: grpc` and a `message` into the file",
        )
    if failure is not None:
        print_notes([f"{text} fails from this machine: {describe_failure(failure)}. It must work from the peers"])
    return {"type": grpc.PROBE.type, **parameters}


async def _call_once(parameters: Json) -> ProbeFailure | None:
    probe = ResolvedProbe("call", grpc.PROBE.type, parameters, {}, timeout_seconds=_GRPC_TIMEOUT_SECONDS)
    async with contextlib.AsyncExitStack() as stack:
        prober = create_prober(probe, ProbePolicy())
        stack.push_async_callback(prober.close)
        return (await run_probe_once(probe.name, probe, prober)).failure
