"""The loading of a file that was written for toxiproxy's option `-config`.

The file has the same format as the body of `POST /populate`. Its errors are read by a person and not by a client
library, so they name the file and the proxy instead of following toxiproxy's wording.
"""

from pathlib import Path
from typing import Final

from raftchaos.api.toxiproxy.collection import ProxyCollection
from raftchaos.api.toxiproxy.definitions import ProxyDefinition, parse_proxy, proxy_entries
from raftchaos.api.toxiproxy.errors import BadBodyError, Json, format_value, object_fields, parse_json
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.system.files import read_bytes

_FORMAT_HINT: Final = (
    'the file must have a list such as [{"name": "redis", "listen": "0.0.0.0:8666", "upstream": "redis:6379"}]'
)


async def load_config_file(path: Path, collection: ProxyCollection) -> None:
    """Add the proxies of the file to the collection.

    Raises:
        UsageError: The file cannot be read, or is invalid.
        HostEnvironmentError: A proxy cannot listen at its address.
        Refused: A proxy cannot be added or replaced, for example because it uses TLS.
    """
    definitions = read_definitions(path)
    loaded: list[Json] = []
    try:
        await collection.populate(definitions, loaded)
    except RaftchaosError as error:
        if len(loaded) == len(definitions):  # No proxy is at fault: they could not be written to disk.
            raise
        raise _with_subject(error, _describe_proxy(path, len(loaded) + 1, definitions[len(loaded)].name)) from error


def read_definitions(path: Path) -> list[ProxyDefinition]:
    """Return the proxies of the file. Raises `UsageError` if it cannot be read, or is invalid."""
    data = read_bytes(path)
    try:
        entries = proxy_entries(parse_json(data))
    except UsageError as error:
        raise _with_subject(error, str(path)) from error
    definitions = []
    for number, entry in enumerate(entries, 1):
        fields: Json = {}
        try:
            fields = object_fields(entry, "the entry")
            definitions.append(parse_proxy(fields))
        except UsageError as error:
            raise _with_subject(error, _describe_proxy(path, number, fields.get("name"))) from error
    return definitions


def _describe_proxy(path: Path, number: int, name: object) -> str:
    """Refer to a proxy by its name or, if it has none, by its position in the file, starting at 1."""
    if name and isinstance(name, str):
        return f"the proxy {format_value(name)} in {path}"
    return f"proxy {number} in {path}"


def _with_subject(error: RaftchaosError, subject: str) -> RaftchaosError:
    """Return an error with the same exit code, whose message says what could not be loaded."""
    reason = error.reason if isinstance(error, BadBodyError) else error.message
    message = f"cannot load {subject}: {reason}"
    if isinstance(error, UsageError):
        return UsageError(message, hint=error.hint or _FORMAT_HINT)
    return type(error)(message, hint=error.hint, details=error.details)
