"""A fake Kubernetes API that stores the configuration of the operator's admission webhook."""

import base64
import re

from raftchaos.common.network.kubernetes import Json
from raftchaos.operator.api_client import ApiServerClient

WEBHOOK_SERVICE = {"name": "raftchaos-operator", "namespace": "chaos"}


class FakeWebhookRegistry(ApiServerClient):
    """An API server that holds one webhook and counts the writes to it."""

    def __init__(self) -> None:
        super().__init__("http://unused")
        self.config: Json = {"service": WEBHOOK_SERVICE}
        self.writes = 0

    async def get(self, path: str) -> Json:
        return {"metadata": {"resourceVersion": "1"}, "webhooks": [{"name": "check", "clientConfig": self.config}]}

    async def merge_patch(self, path: str, current: Json, change: Json, *, strategic: bool = False) -> Json:
        assert strategic
        (webhook,) = change["webhooks"]
        self.config = {**self.config, **webhook["clientConfig"]}
        for segment in self.config["service"]["path"].split("/")[1:]:
            assert re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", segment), "Kubernetes refuses other paths"
        self.writes += 1
        return {}

    @property
    def bundle(self) -> str:
        return base64.b64decode(self.config["caBundle"]).decode()
