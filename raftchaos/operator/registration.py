"""How the API server and the operators know each other.

Each operator makes its own certificate and adds it to the `caBundle` of the webhook. The CA of the peers has no part in
this: its clients take any server that it signed for a peer. The path of the webhook holds a key: a request that has it
comes from the API server.
"""

from __future__ import annotations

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

from raftchaos.clock import Clock
from raftchaos.errors import ApiServerFailed, DataCorrupt, MachineUnusable
from raftchaos.identity.certificates import pem_of, self_signed, split, validity
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.troubles import Troubles

WEBHOOK: Final = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/raftchaos"
_LIFE: Final = 30 * 24 * 3600.0
_LOOK: Final = 30.0
_KEPT: Final = 8  # certificates: of operators that run, and of some that have ended
_CHANGED: Final = 409
_TRIES: Final = 3
_PATH: Final = "/admission"
_KEY: Final = re.compile(rf"{_PATH}/([\w-]{{40,}})$")

Json = dict[str, Any]


class Registration:
    """Keeps `context` good for new connections, and the webhook's `caBundle` equal to it."""

    def __init__(self, server: ApiServer, clock: Clock, troubles: Troubles, folder: Path | None) -> None:
        """`folder` has `tls.crt` and `tls.key`, of cert-manager for instance, which then also sets the `caBundle`."""
        self._server, self._clock, self._troubles, self._folder = server, clock, troubles, folder
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._hosts: Sequence[str] = ()
        self._certificate = b""
        self._renew = 0.0
        self.key = ""
        """That of `applied_by`; empty until it is known."""

    async def run(self) -> None:
        """Until it is cancelled."""
        while True:
            await asyncio.sleep(_LOOK)
            await self.look()

    async def look(self) -> None:
        """Once. Raises MachineUnusable only if there is no certificate at all."""
        if self._folder is not None:
            self._load(self._folder)
        try:
            for _ in range(_TRIES):
                if await self._registered():
                    break
            self._troubles.tell(WEBHOOK, "")
        except ApiServerFailed as error:
            if self._folder is None:
                self._make(self._hosts or ["localhost"])
            self._troubles.tell(WEBHOOK, f"experiments are not checked when they are applied, but later: {error}")

    def knows(self, key: str) -> bool:
        """Whether a request with this key comes from the API server."""
        return bool(self.key) and hmac.compare_digest(key.encode(), self.key.encode())

    def _load(self, folder: Path) -> None:
        try:
            self.context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
        except (OSError, ssl.SSLError) as error:
            if not self._certificate:
                raise MachineUnusable(f"{folder} has no usable tls.crt and tls.key: {error}") from error
            self._troubles.tell(str(folder), f"{folder} has no usable tls.crt and tls.key, the old ones stay: {error}")
        else:
            self._certificate = b"loaded"
            self._troubles.tell(str(folder), "")

    def _make(self, hosts: Sequence[str]) -> None:
        now = self._clock.wall()
        if self._hosts == hosts and now < self._renew:
            return
        key, certificate = self_signed(hosts, now=now, seconds=_LIFE)
        with os.fdopen(os.memfd_create("certificate"), "wb") as file:  # `ssl` reads files only, and no disk needs a key
            file.write(key + certificate)
            file.flush()
            self.context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        self._hosts, self._certificate, self._renew = hosts, certificate, now + _LIFE / 2

    async def _registered(self) -> bool:
        """Let the webhook have what it lacks. False if another operator was faster: then all has to be read again."""
        found = await self._server.get(WEBHOOK)
        configs = [one["clientConfig"] for one in found["webhooks"]]
        if self._folder is None:
            self._make(sorted(map(_host, configs)))
        # Kubernetes wants DNS labels in the path
        key = next(filter(None, map(_key, configs)), None) or secrets.token_hex(24)
        missing = [(one["name"], self._missing(one["clientConfig"], key)) for one in found["webhooks"]]
        wanted = [{"name": name, "clientConfig": change} for name, change in missing if change]
        try:
            if wanted:
                await self._server.change(WEBHOOK, found, {"webhooks": wanted}, by_name=True)
        except ApiServerFailed as error:
            if error.status != _CHANGED:
                raise
            return False
        self.key = key
        return True

    def _missing(self, config: Json, key: str) -> Json:
        """What is to be changed about a webhook, so that it calls this operator and shows the key."""
        change: Json = {} if _key(config) == key else _with_key(config, key)
        known = base64.b64decode(config.get("caBundle") or "")
        if self._folder is None and self._certificate not in known:
            change["caBundle"] = base64.b64encode(self._certificate + self._others(known)).decode()
        return change

    def _others(self, known: bytes) -> bytes:
        """The certificates of other operators, the newest first."""
        try:
            certificates = split(known) if known.strip() else []
        except DataCorrupt:
            return b""
        now = self._clock.wall()
        valid = [one for one in certificates if validity(one).ends > now]
        return b"".join(map(pem_of, valid[: _KEPT - 1]))


def _key(config: Json) -> str | None:
    """The key that a webhook shows; None if it has none."""
    found = _KEY.search((config.get("service") or {}).get("path") or config.get("url") or "")
    return found[1] if found else None


def _with_key(config: Json, key: str) -> Json:
    service = config.get("service")
    if service:
        return {"service": {**service, "path": f"{_PATH}/{key}"}}
    return {"url": f"{config['url'].partition(_PATH)[0]}{_PATH}/{key}"}


def _host(config: Json) -> str:
    """The name by which the API server calls a webhook."""
    service = config.get("service")
    return f"{service['name']}.{service['namespace']}.svc" if service else str(urlsplit(config["url"]).hostname)
