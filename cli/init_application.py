"""The options with which `raftchaos init` learns the application's requests and login, and its advice about them."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urljoin, urlsplit

import click

from raftchaos.cli.files import open_input
from raftchaos.cli.onboarding.application import ApplicationDraft, ApplicationInput, RequestAttempt
from raftchaos.cli.onboarding.credentials import suspicious_parameters
from raftchaos.cli.onboarding.curl import parse_curl
from raftchaos.cli.onboarding.har import MAX_RECORDING_BYTES, parse_har
from raftchaos.cli.onboarding.login import FormCredentials
from raftchaos.cli.onboarding.recorded import RecordedRequest, is_login, parse_header
from raftchaos.cli.onboarding.selection import MAX_SELECTED_REQUESTS, Selection, select_requests
from raftchaos.cli.views.output import print_note, sanitize, typed_command
from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.declared_requests import parse_url_options

PASSWORD_VARIABLE: Final = "RAFTCHAOS_LOGIN_PASSWORD"
_PATH_OPTION: Final = re.compile(r"\s*([A-Za-z]+\s+)?/")


class ApplicationOptions(NamedTuple):
    """The options of `raftchaos init` that describe the application."""

    urls: Sequence[str]
    headers: Sequence[str]
    curls: Sequence[str]
    har: Path | None
    allow_writes: bool
    login_url: str | None
    user: str | None
    password_stdin: bool

    @property
    def has_requests(self) -> bool:
        """Whether any option names a request."""
        return bool(self.urls or self.curls or self.har)


def read_application_input(options: ApplicationOptions) -> ApplicationInput:
    """Parse the options, and read the files and the password that they refer to.

    Raises:
        UsageError: An option is invalid, or the options contain no request to probe.
    """
    if options.user is None and (options.login_url or options.password_stdin):
        raise UsageError("--login and --password-stdin need a user name", hint="add --user NAME")
    if [*options.curls, str(options.har)].count("-") + options.password_stdin > 1:
        raise UsageError("only one option can read standard input", hint="put the other input into a file")
    curl_texts = [parse_curl(_read_curl_text(argument)) for argument in options.curls]
    # A single command was chosen by the user. Several in one text come from "Copy all as cURL".
    chosen = [requests[0] for requests in curl_texts if len(requests) == 1]
    recording = [request for requests in curl_texts if len(requests) > 1 for request in requests]
    if options.har is not None:
        recording += parse_har(_read_recording(options.har), str(options.har))
    full_urls = [text for text in options.urls if not _PATH_OPTION.match(text)]
    origin = next((request.origin for request in (*parse_urls(full_urls), *chosen)), None)
    selection = select_requests(recording, origin, allow_writes=options.allow_writes)
    _print_omissions(selection)
    login: RecordedRequest | FormCredentials | None = next(filter(is_login, chosen), selection.login)
    origin = origin or next((request.origin for request in (*selection.requests, selection.login) if request), "")
    requests = parse_urls(options.urls, origin)
    requests += [request for request in chosen if not is_login(request)]
    if not requests and not selection.requests:
        raise UsageError("found no request to probe", hint="add --url URL with a page that uses the dependencies")
    if options.user is not None:
        first_url = [*requests, *selection.requests][0].url
        password = read_password(options.user, from_stdin=options.password_stdin)
        login = FormCredentials(urljoin(first_url, options.login_url or ""), options.user, password)
    return ApplicationInput(requests, selection.requests, dict(map(parse_header, options.headers)), login)


def parse_urls(texts: Sequence[str], origin: str = "") -> list[RecordedRequest]:
    """Parse the values of `--url`. Paths at the beginning belong to `origin`. Raises `UsageError`."""
    requests = []
    for declared in parse_url_options(texts, {}, origin):
        (step,) = declared.steps
        request = RecordedRequest(declared.origin + step.path, step.method)
        if isinstance(step.body, str):
            media_type = (step.headers or {}).get("Content-Type", "application/json")
            request = request._replace(headers={"Content-Type": str(media_type)}, body=step.body)
        requests.append(request)
    return requests


def _read_curl_text(argument: str) -> str:
    """Return the text that a value of `--curl` stands for: a command, the name of a file, or `-`."""
    if argument.split()[:1] == ["curl"]:
        return argument
    return _read_recording(Path(argument)).decode(errors="replace")


def _read_recording(file: Path) -> bytes:
    with open_input(file) as stream:
        data = stream.read(MAX_RECORDING_BYTES + 1)
    if len(data) > MAX_RECORDING_BYTES:
        raise UsageError(f"{file} has more than {MAX_RECORDING_BYTES:,} bytes", hint="record a shorter session")
    return data


def read_password(user: str, *, from_stdin: bool = False) -> str:
    """Return a user's password from standard input, the environment or a prompt. Raises `UsageError` if there is none.

    There is no option for the password itself, because other users of the machine can see a command's arguments.
    """
    password = ""
    if from_stdin:
        with open_input(Path("-")) as stream:
            password = stream.readline(MAX_RECORDING_BYTES).decode(errors="replace").rstrip("\r\n")
    elif PASSWORD_VARIABLE in os.environ:
        password = os.environ[PASSWORD_VARIABLE]
    elif sys.stdin is not None and sys.stdin.isatty():
        password = click.prompt(f"   password of {user}", hide_input=True, err=True)
    if not password:
        raise UsageError(f"found no password for {user}", hint=f"set {PASSWORD_VARIABLE}, or use --password-stdin")
    return password


def _print_omissions(selection: Selection) -> None:
    for request in selection.omitted_destructive:
        path = request.path.partition("?")[0]  # The query may contain credentials.
        print_note(
            f"note: left out {request.method} {path} because it appears destructive; name it with --curl to send it"
        )
    if selection.omitted_write_count:
        print_note(
            f"note: left out {selection.omitted_write_count} of the recorded requests because they may change data; "
            "--allow-writes includes them"
        )
    if selection.omitted_excess_count:
        print_note(f"note: kept only the first {MAX_SELECTED_REQUESTS} recorded endpoints; add others with --url")


def draft_notes(draft: ApplicationDraft) -> list[str]:
    """Return what the user should know about the requests of a new application."""
    notes = [f"left out a recorded request: {_describe(trial)}" for trial in draft.omitted]
    notes += [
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


def login_advice(draft: ApplicationDraft, options: ApplicationOptions) -> str | None:
    """Return the options that would log in, if the application refused a request. Otherwise return None."""
    # Some applications show their login form in place of a page, with the status 200.
    refused_trials = (
        trial
        for trial in (*draft.trials, *draft.omitted)
        if trial.needs_login or (trial.visit is not None and trial.visit.destination.html.login_form is not None)
    )
    trial = next(refused_trials, None)
    if trial is None or trial.visit is None or "login" in draft.document["spec"]:
        return None
    page = trial.visit.destination
    # The command is not repeated if it may contain credentials.
    has_credentials = draft.secrets or options.curls
    command = "raftchaos init …" if has_credentials else typed_command().replace(" --force", "")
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
        "  --curl FILE    for any other login: FILE holds the login request, from the browser's Copy as cURL"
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
