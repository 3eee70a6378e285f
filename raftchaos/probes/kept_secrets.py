"""Reads the secrets that probes send in HTTP headers from the peer's secret directory."""

from __future__ import annotations

from pathlib import Path

from yarl import URL

from raftchaos import limits
from raftchaos.files import read_regular
from raftchaos.model.probe_failures import HelperFailed, SecretUnavailable
from raftchaos.model.probes.base import KeptSecret, WebParameters
from raftchaos.model.problem_text import format_expectation
from raftchaos.probes.asking import CannotAsk


def with_secrets(secret_dir: Path | None, parameters: WebParameters) -> dict[str, str]:
    """Return the headers of a request whose values come from secret files.

    A secret is looked up in the subdirectory for the request's host. Otherwise, the author of an experiment could send
    any secret to a host under their own control.

    Raises:
        ProbeUnavailableError: The parameters are invalid, or a secret is missing or malformed.
    """
    if violation := parameters.validate():  # An older release may have accepted these parameters.
        raise CannotAsk(HelperFailed(f"its parameters are inconsistent, expected {format_expectation(violation)}"))
    host = URL(parameters.url).host or ""
    headers = (parameters.headers or {}).items()
    return {
        name: _secret(secret_dir, host, value.value_from) for name, value in headers if isinstance(value, KeptSecret)
    }


def _secret(secret_dir: Path | None, host: str, name: str) -> str:
    if secret_dir is None:
        raise CannotAsk(SecretUnavailable(host, name, "noDirectory"))
    if not host.strip(".") or "/" in host:
        raise CannotAsk(SecretUnavailable(host, name, "invalidHost"))
    try:
        secret = read_regular(secret_dir / host / name, limits.HEADER_VALUE + 1).decode().strip()
    except OSError as error:
        raise CannotAsk(SecretUnavailable(host, name, "unreadable", str(error.strerror))) from None
    except UnicodeDecodeError:
        secret = ""
    if not (0 < len(secret) <= limits.HEADER_VALUE and secret.isascii() and secret.isprintable()):
        raise CannotAsk(SecretUnavailable(host, name, "malformed"))
    return secret
