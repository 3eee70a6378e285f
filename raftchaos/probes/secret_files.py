"""Reads secrets from raftchaos's secret directory, so that probes can send them in HTTP headers.

A *probe* is a repeated check of a service, such as an HTTP request.
"""

from __future__ import annotations

from pathlib import Path

from yarl import URL

from raftchaos import limits
from raftchaos.files import read_regular_file
from raftchaos.model.probes.base import SecretReference, WebParameters
from raftchaos.model.schema.error_text import format_expectation
from raftchaos.model.state.probe_failures import HelperFailed, SecretUnavailable
from raftchaos.probes.base import ProbeUnavailableError


def read_secret_headers(secret_dir: Path | None, parameters: WebParameters) -> dict[str, str]:
    """Return the request headers that refer to secret files, with the content of each file as the value.

    A request can use only the secrets in the subdirectory that is named after its host. Without this restriction, the
    author of an experiment could send any secret to a host that they control.

    Raises:
        ProbeUnavailableError: The parameters are invalid, or a secret is missing or malformed.
    """
    # An older release may have accepted parameters that are invalid now.
    if violation := parameters.validate():
        raise ProbeUnavailableError(
            HelperFailed(f"the probe's parameters are inconsistent, expected {format_expectation(violation)}")
        )
    host = URL(parameters.url).host or ""
    headers = (parameters.headers or {}).items()
    return {
        name: _read_secret(secret_dir, host, value.value_from)
        for name, value in headers
        if isinstance(value, SecretReference)
    }


def _read_secret(secret_dir: Path | None, host: str, name: str) -> str:
    if secret_dir is None:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "noDirectory"))
    if not host.strip(".") or "/" in host:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "invalidHost"))
    try:
        secret = read_regular_file(secret_dir / host / name, limits.MAX_HEADER_LENGTH + 1).decode().strip()
    except OSError as error:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "unreadable", str(error.strerror))) from None
    except UnicodeDecodeError:
        secret = ""
    if not (0 < len(secret) <= limits.MAX_HEADER_LENGTH and secret.isascii() and secret.isprintable()):
        raise ProbeUnavailableError(SecretUnavailable(host, name, "malformed"))
    return secret
