"""Maintains the webhook configuration, through which the Kubernetes API server and the operator authenticate each
other.

The API server authenticates the operator by its certificate. Each replica of the operator generates a self-signed
certificate and adds it to the webhook's `caBundle`. The certificate is not signed by the CA of the raftchaos peers,
because raftchaos clients would then trust the operator as if it were a peer.

The operator authenticates the API server by the key, a secret in the webhook's URL path.
"""

import asyncio
import base64
import hmac
import os
import re
import secrets
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from raftchaos.common.errors import ApiServerFailed, DataCorrupt, HostEnvironmentError
from raftchaos.common.identity.certificates import (
    certificate_to_pem,
    create_server_certificate,
    load_certificates,
    validity_of,
)
from raftchaos.common.system import syscalls
from raftchaos.common.system.clock import Clock
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.log_dedup import DeduplicatingErrorLog

WEBHOOK_CONFIG_PATH: Final = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/raftchaos"
_CERTIFICATE_LIFETIME_SECONDS: Final = 30 * 24 * 3600.0
_REFRESH_INTERVAL_SECONDS: Final = 30.0
_MAX_BUNDLE_CERTIFICATES: Final = 8  # Enough for the running replicas and for some that have exited.
_KEY_BYTES: Final = 24
_HTTP_CONFLICT: Final = 409
_MAX_UPDATE_ATTEMPTS: Final = 3
_ADMISSION_PATH: Final = "/admission"
_KEY_IN_PATH: Final = re.compile(rf"{_ADMISSION_PATH}/([\w-]{{40,}})$")

Json = dict[str, Any]


class WebhookRegistrar:
    """Keeps the operator's TLS certificate valid, and keeps the webhook's `caBundle` and key up to date."""

    def __init__(
        self, server: ApiServerClient, clock: Clock, error_log: DeduplicatingErrorLog, certificate_dir: Path | None
    ) -> None:
        """Create a registrar, which has no certificate until the first `refresh`.

        Args:
            server: The client for the Kubernetes API server.
            certificate_dir: A directory with `tls.crt` and `tls.key`, or None to generate a certificate. The provider
                of these files, such as cert-manager, must also set the `caBundle`.
        """
        self._server = server
        self._clock = clock
        self._error_log = error_log
        self._certificate_dir = certificate_dir
        self.tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._hosts: Sequence[str] = ()
        self._certificate = b""
        self._renew_at = 0.0
        self.key = ""
        """The secret in the webhook's path, or empty until the webhook has been registered.

        The key also signs the annotation that records who applied a resource.
        """

    async def run(self) -> None:
        """Refresh periodically until this task is cancelled."""
        while True:
            await asyncio.sleep(_REFRESH_INTERVAL_SECONDS)
            await self.refresh()

    async def refresh(self) -> None:
        """Load or renew the certificate, and update the webhook configuration.

        Raises:
            HostEnvironmentError: The certificate directory is unusable, and no earlier certificate is loaded.
        """
        if self._certificate_dir is not None:
            self._load_certificate(self._certificate_dir)
        try:
            for _ in range(_MAX_UPDATE_ATTEMPTS):
                if await self._try_register():
                    break
            # An empty message clears the previous error.
            self._error_log.report(WEBHOOK_CONFIG_PATH, "")
        except ApiServerFailed as error:
            if self._certificate_dir is None:
                self._ensure_certificate(self._hosts or ["localhost"])
            self._error_log.report(
                WEBHOOK_CONFIG_PATH,
                f"cannot register the webhook, so experiments are not checked until they start: {error}",
            )

    def is_valid_key(self, key: str) -> bool:
        """Return whether `key` is the webhook's key, which only the API server sends."""
        return bool(self.key) and hmac.compare_digest(key.encode(), self.key.encode())

    def _load_certificate(self, directory: Path) -> None:
        try:
            self.tls_context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
        except (OSError, ssl.SSLError) as error:
            if not self._certificate:
                raise HostEnvironmentError(f"{directory} has no usable tls.crt and tls.key: {error}") from error
            self._error_log.report(
                str(directory),
                f"{directory} has no usable tls.crt and tls.key, so the previous certificate stays in use: {error}",
            )
        else:
            # For a certificate from files, only the truthiness of this value matters.
            self._certificate = b"loaded"
            self._error_log.report(str(directory), "")

    def _ensure_certificate(self, hosts: Sequence[str]) -> None:
        """Generate a new certificate if the hosts have changed or the current one is past half of its lifetime."""
        now = self._clock.wall()
        if self._hosts == hosts and now < self._renew_at:
            return
        private_key, certificate = create_server_certificate(hosts, now=now, seconds=_CERTIFICATE_LIFETIME_SECONDS)
        # `ssl` can load a certificate only from a file. Use an in-memory file, to keep the private key off the disk.
        with os.fdopen(syscalls.memfd_create("certificate"), "wb") as file:
            file.write(private_key + certificate)
            file.flush()
            self.tls_context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        self._hosts = hosts
        self._certificate = certificate
        self._renew_at = now + _CERTIFICATE_LIFETIME_SECONDS / 2

    async def _try_register(self) -> bool:
        """Add the certificate and the key to each webhook that lacks them.

        Returns:
            True on success. False if another replica changed the configuration first; the caller should then try again.
        """
        configuration = await self._server.get(WEBHOOK_CONFIG_PATH)
        webhooks = configuration["webhooks"]
        client_configs = [webhook["clientConfig"] for webhook in webhooks]
        if self._certificate_dir is None:
            self._ensure_certificate(sorted(map(_webhook_host, client_configs)))
        # The key is hexadecimal because Kubernetes requires the segments of the path to be DNS labels.
        key = next(filter(None, map(_extract_key, client_configs)), None) or secrets.token_hex(_KEY_BYTES)
        patches = [(webhook["name"], self._client_config_patch(webhook["clientConfig"], key)) for webhook in webhooks]
        updates = [{"name": name, "clientConfig": patch} for name, patch in patches if patch]
        try:
            if updates:
                await self._server.merge_patch(
                    WEBHOOK_CONFIG_PATH, configuration, {"webhooks": updates}, strategic=True
                )
        except ApiServerFailed as error:
            if error.status != _HTTP_CONFLICT:
                raise
            return False
        self.key = key
        return True

    def _client_config_patch(self, config: Json, key: str) -> Json:
        """Return the patch that adds this replica's certificate and the key to a `clientConfig`, as needed."""
        patch: Json = {} if _extract_key(config) == key else _key_patch(config, key)
        ca_bundle = base64.b64decode(config.get("caBundle") or "")
        if self._certificate_dir is None and self._certificate not in ca_bundle:
            patch["caBundle"] = base64.b64encode(self._certificate + self._other_certificates(ca_bundle)).decode()
        return patch

    def _other_certificates(self, ca_bundle: bytes) -> bytes:
        """Return the newest unexpired certificates in a bundle, limited in number so that one more still fits."""
        try:
            certificates = load_certificates(ca_bundle) if ca_bundle.strip() else []
        except DataCorrupt:
            return b""
        now = self._clock.wall()
        unexpired_certificates = [
            certificate for certificate in certificates if validity_of(certificate).not_after > now
        ]
        return b"".join(map(certificate_to_pem, unexpired_certificates[: _MAX_BUNDLE_CERTIFICATES - 1]))


def _extract_key(config: Json) -> str | None:
    """Return the key in a webhook's path, or None if there is none."""
    match = _KEY_IN_PATH.search((config.get("service") or {}).get("path") or config.get("url") or "")
    return match[1] if match else None


def _key_patch(config: Json, key: str) -> Json:
    """Return the patch that puts the key into a webhook's service path or URL."""
    service = config.get("service")
    if service:
        return {"service": {**service, "path": f"{_ADMISSION_PATH}/{key}"}}
    return {"url": f"{config['url'].partition(_ADMISSION_PATH)[0]}{_ADMISSION_PATH}/{key}"}


def _webhook_host(config: Json) -> str:
    """Return the host name by which the API server calls a webhook."""
    service = config.get("service")
    return f"{service['name']}.{service['namespace']}.svc" if service else str(urlsplit(config["url"]).hostname)
