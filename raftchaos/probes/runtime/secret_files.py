"""Reads the secrets that probes and loads refer to with `{valueFrom: NAME}`.

Secrets are files in the peer's secret directory DIR, which `--secrets` sets. The path of a file decides where its
content may be sent:

- `DIR/HOST/NAME` is for HTTPS requests to that host, such as `DIR/shop.example/token`.
- `DIR/HOST:PORT/NAME` is for plain HTTP requests to that port of this machine, such as `DIR/127.0.0.1:3000/password`.
  The port matters, because any user of the machine can listen on another one.

A file holds one line of printable ASCII characters.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from yarl import URL

from raftchaos.common.schema.error_text import format_expectation
from raftchaos.common.system.files import read_regular_file
from raftchaos.measurements.probe_failures import HelperFailed, SecretUnavailable
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.spec.load_parameters import LoadParameters

MAX_SECRET_LENGTH: Final = 8 * 1024
"""The maximum length of a secret. Cookies and signed tokens can be as long as web servers allow a header to be."""


def secret_folder_name(url: str) -> str:
    """Return the name of the folder, within a peer's secret directory, that holds the secrets for a URL."""
    parsed_url = URL(url)
    if parsed_url.scheme == "https":
        return parsed_url.host or ""
    return f"{parsed_url.host_subcomponent}:{parsed_url.port}"


def read_secrets(secret_dir: Path | None, parameters: WebParameters | LoadParameters) -> dict[str, str]:
    """Return the content of each secret file that a probe or load refers to, by name.

    A request can use only the secrets in the folder that is named after its host. Without this restriction, the author
    of an experiment could send any secret to a host that they control.

    Raises:
        ProbeUnavailableError: The parameters are invalid, or a secret is missing or malformed.
    """
    # An older release may have accepted parameters that are invalid now.
    if violation := parameters.validate():
        raise ProbeUnavailableError(
            HelperFailed(f"the probe's parameters are inconsistent, expected {format_expectation(violation)}")
        )
    return read_secrets_for_url(secret_dir, parameters.url or "", parameters.secret_names())


def read_secrets_for_url(secret_dir: Path | None, url: str, names: Iterable[str]) -> dict[str, str]:
    """Return the named secrets that may be sent to a URL. The caller must have validated the requests that use them.

    Raises:
        ProbeUnavailableError: A secret is missing or malformed.
    """
    folder_name = secret_folder_name(url)
    return {name: _read_secret(secret_dir, folder_name, name) for name in sorted(names)}


def _read_secret(secret_dir: Path | None, host: str, name: str) -> str:
    if secret_dir is None:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "noDirectory"))
    if not host.strip(".") or "/" in host:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "invalidHost"))
    try:
        secret = read_regular_file(secret_dir / host / name, MAX_SECRET_LENGTH + 1).decode().strip()
    except OSError as error:
        raise ProbeUnavailableError(SecretUnavailable(host, name, "unreadable", str(error.strerror))) from None
    except UnicodeDecodeError:
        secret = ""
    if not (0 < len(secret) <= MAX_SECRET_LENGTH and secret.isascii() and secret.isprintable()):
        raise ProbeUnavailableError(SecretUnavailable(host, name, "malformed"))
    return secret
