"""Secrets that the operator of a peer keeps in files, for the requests of probes."""

from __future__ import annotations

from pathlib import Path

from yarl import URL

from raftchaos import limits
from raftchaos.files import read_regular
from raftchaos.model.probe_failures import HelperFailed, SecretUnavailable
from raftchaos.model.probes.base import KeptSecret, WebParameters
from raftchaos.model.problem_text import format_expectation
from raftchaos.probes.asking import CannotAsk


def with_secrets(folder: Path | None, asked: WebParameters) -> dict[str, str]:
    """The headers of a request that are secrets, with their values. Raises CannotAsk.

    Each secret is in the folder of its host: whoever may submit an experiment could else name a host of his own.
    """
    if violation := asked.validate():  # a release that knew less may have accepted it
        raise CannotAsk(HelperFailed(f"its parameters do not go together, expected {format_expectation(violation)}"))
    host = URL(asked.url).host or ""
    headers = (asked.headers or {}).items()
    return {name: _secret(folder, host, value.value_from) for name, value in headers if isinstance(value, KeptSecret)}


def _secret(folder: Path | None, host: str, name: str) -> str:
    if folder is None:
        raise CannotAsk(SecretUnavailable(host, name, "noDirectory"))
    if not host.strip(".") or "/" in host:
        raise CannotAsk(SecretUnavailable(host, name, "invalidHost"))
    try:
        found = read_regular(folder / host / name, limits.HEADER_VALUE + 1).decode().strip()
    except OSError as error:
        raise CannotAsk(SecretUnavailable(host, name, "unreadable", str(error.strerror))) from None
    except UnicodeDecodeError:
        found = ""
    if not (0 < len(found) <= limits.HEADER_VALUE and found.isascii() and found.isprintable()):
        raise CannotAsk(SecretUnavailable(host, name, "malformed"))
    return found
