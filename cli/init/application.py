"""The options with which `raftchaos init` learns the application's requests and login, and its advice about them."""

import os
import shlex
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import urljoin, urlsplit

from raftchaos.cli.options import parse_header
from raftchaos.cli.passwords import read_password
from raftchaos.cli.remembered_options import Options
from raftchaos.cli.views.output import print_note, sanitize, typed_command
from raftchaos.common.errors import UsageError
from raftchaos.common.network.client_tls import verifying_context
from raftchaos.onboarding.application import (
    ApplicationDraft,
    ApplicationInput,
    RequestAttempt,
)
from raftchaos.onboarding.application_options import StoredSecrets
from raftchaos.onboarding.credentials import suspicious_parameters
from raftchaos.onboarding.experiments import HealthCriteria, parse_status
from raftchaos.onboarding.http_request import HttpRequest, Json
from raftchaos.onboarding.login import FormCredentials
from raftchaos.scan.inputs.declared_requests import parse_url_options
from raftchaos.scan.inputs.openapi.security import PASSWORD_VARIABLE


class ApplicationOptions(NamedTuple):
    """The options of `raftchaos init` that describe the application."""

    urls: Sequence[str] = ()
    headers: Sequence[str] = ()
    login_url: str | None = None
    user: str | None = None
    password_stdin: bool = False
    password: str | None = None
    """The password that an earlier `init` has stored."""
    ca_file: Path | None = None

    @classmethod
    def of(cls, options: Options, *, password_stdin: bool = False) -> Self:
        """Return those among the options of a run. Raises `UsageError`."""
        return cls(
            urls=options.get("url", ()),
            headers=options.get("header", ()),
            login_url=options.get("login"),
            user=options.get("user"),
            password_stdin=password_stdin,
            ca_file=parse_ca_file(options["ca-file"]) if options.get("ca-file") else None,
        )

    def with_stored_secrets(self, secret_dir: Path | None, earlier_spec: Json, *, keeps_user: bool) -> Self:
        """Return the options with the credentials of the earlier application. Raises `UsageError` if one is missing.

        Args:
            keeps_user: Whether the user is that of the earlier application. A new password wins over the stored one.
        """
        if not self.urls:
            return self
        secrets = StoredSecrets(secret_dir, parse_requests(self.urls)[0].origin)
        has_new_password = self.password_stdin or PASSWORD_VARIABLE in os.environ
        return self._replace(
            urls=list(map(secrets.fill_in_request, self.urls)),
            headers=list(map(secrets.fill_in_header, self.headers)),
            password=secrets.password(earlier_spec) if keeps_user and not has_new_password else None,
        )


def parse_ca_file(text: str) -> Path:
    """Return the absolute path of a file with CA certificates. Raises `UsageError` if it has none."""
    file = Path(os.path.abspath(os.path.expanduser(text)))
    try:
        verifying_context(file)
    except OSError as error:
        reason = "it has no certificate in PEM format" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(f"cannot use {file} as a CA: {reason}", hint="name another with --ca-file") from None
    return file


def health_criteria(options: Options) -> HealthCriteria:
    """Return the criteria among the options of a run. Raises `UsageError`."""
    status = parse_status(options["status"]) if options.get("status") else None
    return HealthCriteria(status, round(options["max-latency-ms"]) if "max-latency-ms" in options else None)


def read_application_input(options: ApplicationOptions) -> ApplicationInput:
    """Parse the options, which name at least one request, and read the password. Raises `UsageError`."""
    if options.user is None and (options.login_url or options.password_stdin):
        raise UsageError("--login and --password-stdin need a user name", hint="add --user NAME, or --forget login")
    requests = parse_requests(options.urls)
    login = None
    if options.user is not None:
        password = options.password or read_init_password(options.user, from_stdin=options.password_stdin)
        login = FormCredentials(urljoin(requests[0].url, options.login_url or ""), options.user, password)
    return ApplicationInput(requests, dict(map(parse_header, options.headers)), login, options.ca_file)


def parse_requests(texts: Sequence[str]) -> list[HttpRequest]:
    """Parse requests of the form `[METHOD ]URL[ BODY]`. Raises `UsageError`."""
    requests = []
    for declared in parse_url_options(texts, {}):
        (step,) = declared.steps
        request = HttpRequest(declared.origin + step.path, step.method)
        if isinstance(step.body, str):
            media_type = (step.headers or {}).get("Content-Type", "application/json")
            request = request._replace(headers={"Content-Type": str(media_type)}, body=step.body)
        requests.append(request)
    return requests


def read_init_password(user: str, *, from_stdin: bool) -> str:
    """Return a password as `read_password` does, for a command that has the option --password-stdin."""
    return read_password(user, from_stdin=from_stdin, alternative="pipe it in with --password-stdin")


def draft_notes(draft: ApplicationDraft) -> list[str]:
    """Return what the user should know about the requests of a new application."""
    notes = [
        f"{_label(trial)} may change data, and every experiment sends it about once a second"
        for trial in draft.trials
        if not trial.request.is_safe
    ]
    steps = [*draft.document["spec"].get("login", ()), *(step for trial in draft.trials for step in trial.steps)]
    notes += [
        f"the parameter {name} in a path of the application may be a credential: check it before you share the file"
        for name in sorted({name for step in steps for name in suspicious_parameters(step["path"])})
    ]
    if ca_file := draft.document["spec"].get("caFile"):
        notes.append(
            f"the peers need the CA at {ca_file}, where every user of their hosts must be able to read it. "
            "In Kubernetes, put it into the chart's `caConfigMap`, and change `caFile` to /etc/raftchaos/ca/KEY"
        )
    return notes


def login_advice(draft: ApplicationDraft) -> str | None:
    """Return the options that would log in, if the application refused a request. Otherwise return None."""
    # Some applications show their login form in place of a page, with the status 200.
    refused_trials = (
        trial
        for trial in draft.trials
        if trial.needs_login or (trial.visit is not None and trial.visit.has_unexpected_login_form)
    )
    trial = next(refused_trials, None)
    if trial is None or trial.visit is None or "login" in draft.document["spec"]:
        return None
    page = trial.visit.destination
    # The command is not repeated if it may contain credentials.
    command = "raftchaos init …" if draft.secrets else typed_command().replace(" --force", "")
    command, separator, program = command.partition(" -- ")
    ending = separator + program  # Options must precede the command that starts the service.
    problem = f"the application asks for a login: {_describe(trial)}"
    if page.html.login_form is not None:
        form_url = shlex.quote(page.url.partition("?")[0])
        return f"{problem}. To log in with its form:\n  {command} --force --login {form_url} --user NAME{ending}"
    if page.asks_for_basic_authentication:
        return f"{problem}. To send a user name and password:\n  {command} --force --user NAME{ending}"
    origin = trial.request.origin
    return (
        f"{problem}. Run `{command} --force{ending}` with one of these:\n"
        "  --header 'Authorization: Bearer TOKEN'    for an API token\n"
        f"  --login {origin}/LOGIN --user NAME    for a login form\n"
        "  --header 'Cookie: NAME=VALUE'    for any other login, with the session cookie of your browser"
    )


def print_trials(draft: ApplicationDraft) -> None:
    """Print the response and the latency limit of each request that works."""
    for trial, entry in zip(draft.trials, draft.document["spec"]["requests"], strict=True):
        if trial.is_good:
            limit = entry["expect"]["maxLatencyMs"]
            print_note(sanitize(f"{_describe(trial)} in {trial.milliseconds:.0f} ms; its limit is {limit} ms"))


def _label(trial: RequestAttempt) -> str:
    return f"{trial.request.method} {urlsplit(trial.request.url).path or '/'}"


def _describe(trial: RequestAttempt) -> str:
    if trial.visit is None:
        return f"{_label(trial)} got no response"
    if redirect_url := trial.visit.response.redirect_url:
        return f"{_label(trial)} redirected to {urlsplit(redirect_url).path}"
    return f"{_label(trial)} returned {trial.visit.response.status}"
