"""Tries the requests that `raftchaos init --all` is given, and adds them to the `application` of their service."""

from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.cli.init.application import ApplicationOptions, health_criteria
from raftchaos.cli.init.earlier_options import APPLICATION_RULES, recall_with_requests
from raftchaos.cli.init.service import draft_healthy_application, secret_folder
from raftchaos.cli.remembered_options import Options, forgotten_options, select
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import sanitize_name
from raftchaos.onboarding.application import ApplicationDraft
from raftchaos.onboarding.application_merge import merge_applications
from raftchaos.onboarding.application_options import (
    StoredSecrets,
    criteria_options,
    header_options,
    login_options,
    request_options,
)
from raftchaos.onboarding.http_request import Json, origin_of

_LOGIN_OPTIONS: Final = frozenset({"header", "login", "user"})
_EXPECTATIONS_OF_OPTIONS: Final = {"status": "status", "max-latency-ms": "maxLatencyMs"}
_SECRET_MARK: Final = "<secret:"


class TriedApplication(NamedTuple):
    """The application of a service after the options have been applied to it."""

    spec: Json
    draft: ApplicationDraft
    """The requests that were tried, with their credentials."""
    secret_folder: Path
    """The place for those credentials."""


def try_application(
    folder: Path, service: str, typed: Options, earlier: Json | None, *, password_stdin: bool
) -> TriedApplication | None:
    """Return a service's application with the typed and without the forgotten options, or None if that is no change.

    Raises:
        UsageError: The options do not fit together, or a stored credential is missing.
        Refused: A request fails.
    """
    typed = select(typed, APPLICATION_RULES)
    forgotten = forgotten_options()
    if "url" in forgotten and "url" not in typed:
        earlier = None
    if earlier is None and "url" not in typed:
        if typed:
            raise UsageError(
                f"--{min(typed)} concerns the requests of {service}, but it has none", hint=f"add --url {service}=URL"
            )
        return None
    name = sanitize_name(service) or "application"
    secrets = secret_folder(name, folder / name)
    stored = {} if earlier is None else _options_of(earlier, secrets, forgets_user="user" in forgotten)
    changed = {*typed, *forgotten.intersection(stored)}
    if earlier is not None and "max-latency-ms" in forgotten:
        changed.add("max-latency-ms")  # A given limit looks like a measured one.
    if not changed:
        return None
    recalled = recall_with_requests(stored, typed)
    options = recalled.options
    changes_all_requests = changed != {"url"} or "url" in forgotten
    if not changes_all_requests:
        # The others stay as the user has them. Those with credentials are tried again, so that these keep their names.
        untouched = [url for url in stored.get("url", ()) if _SECRET_MARK not in url and url not in typed["url"]]
        options["url"] = [url for url in options["url"] if url not in untouched] or options["url"]
    application = ApplicationOptions.of(options, password_stdin=password_stdin and "user" in options)
    if earlier is not None:
        application = application.with_stored_secrets(secrets, earlier, keeps_user="user" in recalled.kept)
    draft = draft_healthy_application(name, application, health_criteria(options))
    spec = draft.document["spec"]
    if earlier is not None and "url" not in forgotten:
        spec = merge_applications(
            earlier,
            spec,
            renews_login=not changed.isdisjoint(_LOGIN_OPTIONS),
            renewed_expectations=[field for option, field in _EXPECTATIONS_OF_OPTIONS.items() if option in changed],
        )
    return TriedApplication(spec, draft, secrets)


def _options_of(spec: Json, secrets: Path, *, forgets_user: bool) -> Options:
    """Return the options that describe an application."""
    options: Options = {"url": request_options(spec), "header": header_options(spec), **login_options(spec)}
    options["ca-file"] = spec.get("caFile")
    options |= select(criteria_options(spec), ["status"])
    if forgets_user:
        options.pop("login", None)  # The form is of no use without the user.
    if forgets_user and "login" not in spec and StoredSecrets(secrets, origin_of(spec["baseUrl"])).password(spec):
        options["header"] = [header for header in options["header"] if not header.startswith("Authorization:")]
        options["user"] = "the user of Basic authentication"
    return {option: value for option, value in options.items() if value}
