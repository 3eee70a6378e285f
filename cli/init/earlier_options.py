"""The rule for each option of `raftchaos init`, and the files in which a folder keeps the earlier ones.

The requests and headers are in `application.yaml`, and the options of a scan in `scan.yaml`. All others are in
`init.yaml`, which has a section for each running service, since several may share a folder.
"""

import re
import shlex
from pathlib import Path
from typing import Any, Final

from raftchaos.cli.remembered_options import (
    CUMULATIVE,
    ONE_PER_NAME,
    ONE_VALUE,
    NotKept,
    Options,
    OptionsFile,
    Recalled,
    Rule,
    Setting,
    forgotten_options,
    parse_options,
    recall,
)
from raftchaos.common.errors import InvalidDocument, UsageError
lazy from raftchaos.experiments.files.folder import SERVICE_OPTIONS_FILE_NAME
lazy from raftchaos.onboarding.application import read_application_spec
lazy from raftchaos.onboarding.application_options import (
    criteria_options,
    header_options,
    login_options,
    request_options,
)
lazy from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
lazy from raftchaos.onboarding.http_request import Json, origin_of

_REQUEST: Final = re.compile(r"\s*(?:([A-Za-z]+)\s+)?(?=\S)(?:\w+://)?[^/?\s]*/?(\S*)\s*(\S)?")
"""The method, the path and the beginning of the body in a value of --url."""
_BEFORE_BARE_PATH: Final = re.compile(r"\s*(?:[A-Za-z]+\s+)?(?=/)")


def _method_and_path(request: str) -> object:
    match = _REQUEST.match(request)
    if match is None:
        return request
    method, path, body = match.groups()
    return (method or ("POST" if body else "GET")).upper(), path


def _header_name(header: str) -> str:
    return header.partition(":")[0].strip().lower()


APPLICATION_RULES: Final[dict[str, Rule]] = {
    "url": Setting(_method_and_path),
    "header": Setting(_header_name),
    "login": ONE_VALUE,
    "user": ONE_VALUE,
    "ca-file": ONE_VALUE,
    "status": ONE_VALUE,
    "max-latency-ms": ONE_VALUE,
}
SERVICE_RULES: Final[dict[str, Rule]] = {
    "steady-state": CUMULATIVE,
    "optional": CUMULATIVE,
    "http": CUMULATIVE,
    "restart-command": ONE_PER_NAME,
    "dns-name": ONE_PER_NAME,
    "audit": ONE_VALUE,
    "seconds": ONE_VALUE,
    "outage-seconds": ONE_VALUE,
    "allow": NotKept.CONSENT,
}
SCAN_RULES: Final[dict[str, Rule]] = {
    "command": Setting(replaces=["compose", "compose-options"]),
    "compose": Setting(replaces=["command"]),
    "compose-options": ONE_VALUE,
    "flow": CUMULATIVE,
    "openapi": ONE_VALUE,
    "include": CUMULATIVE,
    "exclude": CUMULATIVE,
    "timeout": ONE_VALUE,
    "start-timeout": ONE_VALUE,
    "allow-writes": NotKept.CONSENT,
    "allow-host": NotKept.CONSENT,
    "allow-traffic": NotKept.CONSENT,
}
_ONE_TIME: Final = (
    "service",
    "all",
    "force",
    "password-stdin",
    "docker-host",
    "peer",
    "namespace",
    "insecure",
    "output",
)
RULES: Final = APPLICATION_RULES | SERVICE_RULES | SCAN_RULES | dict.fromkeys(_ONE_TIME, NotKept.ONE_TIME)

ALL_SERVICES: Final = "(all services)"
SCANNED_SERVICE: Final = "(scanned service)"
"""The sections of `init.yaml` that belong to no running service."""
_APPLICATION_KEY: Final = "application"
"""The entry of a section whose requests are in `application.yaml`."""
_RENAMED_SINCE_0_5: Final = {"objectives": "steady-state", "outageSeconds": "outage-seconds"}
_MAPPINGS_OF_0_5: Final = {"restartCommands": "restart-command", "dnsNames": "dns-name"}


def options_file(folder: Path) -> OptionsFile:
    """Return a folder's `init.yaml`."""
    return OptionsFile(folder / SERVICE_OPTIONS_FILE_NAME)


def read_earlier_options(folder: Path, subject: str, *, uses_application: bool = False) -> Options:
    """Return the options of a section of `init.yaml`, and those of its application. Raises `UsageError`.

    Args:
        uses_application: Whether the subject's other files refer to `application.yaml`.
    """
    file = options_file(folder)
    section = _migrate(file.sections().get(subject, {}))
    is_recorded = section.pop(_APPLICATION_KEY, None) is not None
    has_pages_of_0_5 = section.pop("pages", False)
    spec = _read_used_application(folder) if is_recorded or has_pages_of_0_5 or uses_application else None
    if spec is None:
        lost = APPLICATION_RULES if is_recorded else ()  # They went with the application's file.
        return parse_options({name: value for name, value in section.items() if name not in lost}, file.path)
    headers = header_options(spec)
    if "user" in section and "login" not in spec:  # The header of Basic authentication comes from --user.
        headers = [header for header in headers if _header_name(header) != "authorization"]
    described: Options = {"url": request_options(spec), "header": headers}
    if spec.get("caFile"):
        described["ca-file"] = spec["caFile"]
    if "user" not in section:
        described |= login_options(spec)
    if not is_recorded:
        described |= criteria_options(spec)
    return parse_options(described, folder / APPLICATION_FILE_NAME) | parse_options(section, file.path)


def recall_with_requests(earlier: Options, typed: Options) -> Recalled:
    """Merge options as `recall` does. A typed path may replace the request that has the host, so it takes that over."""
    earlier_urls = () if "url" in forgotten_options() else earlier.get("url")
    if not (earlier_urls and typed.get("url")):
        return recall(earlier, typed)
    origin = origin_of(earlier_urls[0].split()[1])
    urls = list(typed["url"])
    for index, url in enumerate(urls):
        if (start := _BEFORE_BARE_PATH.match(url)) is None:
            break  # Further paths belong to the typed host.
        urls[index] = start[0] + origin + url[start.end() :]
    return recall(earlier, typed | {"url": urls})


def read_earlier_application(folder: Path) -> Json | None:
    """Return the spec in a folder's `application.yaml`, or None if there is no valid one."""
    try:
        return read_application_spec(folder / APPLICATION_FILE_NAME)
    except InvalidDocument, UsageError:  # An invalid file has been edited, so `init` will not replace it.
        return None


def _read_used_application(folder: Path) -> Json | None:
    """Return the spec that holds earlier requests, or None if the user has removed them. Raises `UsageError`."""
    file = folder / APPLICATION_FILE_NAME
    spec = read_earlier_application(folder)
    if spec is None and file.exists() and "url" not in forgotten_options():
        raise UsageError(
            f"{file} is not a valid Application, so the earlier requests would be lost",
            hint=f"correct what `raftchaos validate {shlex.quote(str(file))}` reports, or add --forget url",
        )
    return spec


def save_options(folder: Path, subject: str, options: Options) -> None:
    """Replace a section of `init.yaml`. Requests and headers may have credentials, so it only names their file."""
    section = {name: value for name, value in options.items() if value and name not in ("url", "header", "ca-file")}
    if "url" in options:
        section[_APPLICATION_KEY] = APPLICATION_FILE_NAME
    file = options_file(folder)
    if section or subject in file.sections():
        file.write(subject, section)


def _migrate(section: dict[str, Any]) -> dict[str, Any]:
    """Return a section that 0.5.0 may have written, with the names and values of the options."""
    migrated: dict[str, Any] = {}
    for key, value in section.items():
        match key, value:
            case "audit", {"method": method, "url": url, "audit": {"read": read}}:
                migrated[key] = [[f"{method} {url} {value.get('body', '')}".strip(), read]]
            case _, dict() if key in _MAPPINGS_OF_0_5:
                migrated[_MAPPINGS_OF_0_5[key]] = list(map(list, value.items()))
            case "instance", _:
                pass  # The experiments have it too.
            case _:
                migrated[_RENAMED_SINCE_0_5.get(key, key)] = value
    return migrated
