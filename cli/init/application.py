"""The options with which `raftchaos init` learns the application's requests and login, and its advice about them."""

import shlex
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from raftchaos.cli.options import parse_header
from raftchaos.cli.passwords import read_password
from raftchaos.cli.views.output import print_note, sanitize, typed_command
from raftchaos.common.errors import UsageError
from raftchaos.onboarding.application import (
    ApplicationDraft,
    ApplicationInput,
    RequestAttempt,
)
from raftchaos.onboarding.credentials import suspicious_parameters
from raftchaos.onboarding.http_request import HttpRequest
from raftchaos.onboarding.login import FormCredentials
from raftchaos.scan.inputs.declared_requests import parse_url_options


class ApplicationOptions(NamedTuple):
    """The options of `raftchaos init` that describe the application."""

    urls: Sequence[str]
    headers: Sequence[str]
    login_url: str | None
    user: str | None
    password_stdin: bool


def read_application_input(options: ApplicationOptions) -> ApplicationInput:
    """Parse the options, which name at least one request, and read the password. Raises `UsageError`."""
    if options.user is None and (options.login_url or options.password_stdin):
        raise UsageError("--login and --password-stdin need a user name", hint="add --user NAME")
    requests = parse_requests(options.urls)
    login = None
    if options.user is not None:
        password = read_init_password(options.user, from_stdin=options.password_stdin)
        login = FormCredentials(urljoin(requests[0].url, options.login_url or ""), options.user, password)
    return ApplicationInput(requests, dict(map(parse_header, options.headers)), login)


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
