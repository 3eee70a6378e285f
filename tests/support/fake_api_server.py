"""A stand-in for the API server's access reviews, and for its calls of the admission webhook."""

import base64
import json
from datetime import UTC, datetime
from typing import Any

from raftchaos.common.errors import Refused
from raftchaos.common.identity.access_review import ACCESS_REVIEWS_PATH
from raftchaos.common.network.kubernetes import Json
from raftchaos.operator.admission import AdmissionWebhook
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import APPLIED_BY_ANNOTATION

KEY = "k" * 43
ANN, BOB = ({"username": name, "groups": ["people"]} for name in ("ann", "bob"))


class FakeApiServer(ApiServerClient):
    """An API server that lets Ann create experiments everywhere, and Bob only in `shop`."""

    def __init__(self) -> None:
        super().__init__("http://unused")
        self.scenarios: list[Json] = []
        self.asked: list[str] = []

    async def request(self, method: str, path: str, body: Any = None, content_type: str = "") -> Json:
        assert (method, path) == ("POST", ACCESS_REVIEWS_PATH)
        review = body["spec"]
        namespace = review["resourceAttributes"]["namespace"]
        self.asked.append(f"{review['user']} in {namespace or 'all'}")
        return {"status": {"allowed": review["user"] == "ann" or namespace == "shop"}}

    async def list(self, kind: str, namespace: str = "") -> Json:
        self.asked.append(kind)
        return {"items": self.scenarios}


async def admit(admission: AdmissionWebhook, data: Json, user: Json, old: Json | None = None) -> Json:
    """Return the resource as the API server would store it.

    Raises:
        Refused: The webhook denied the request. The error has the webhook's message.
    """
    request = {"uid": "u", "object": data, "oldObject": old, "userInfo": user}
    review = await admission.review({"apiVersion": "v1", "kind": "AdmissionReview", "request": request}, KEY)
    response = review["response"]
    if not response["allowed"]:
        raise Refused(response["status"]["message"])
    metadata = {"uid": "uid-1", "creationTimestamp": datetime.now(UTC).isoformat(), **data["metadata"]}
    for change in json.loads(base64.b64decode(response.get("patch", "W10="))):
        value = change["value"]
        annotations = value if change["path"] == "/metadata/annotations" else {APPLIED_BY_ANNOTATION: value}
        metadata["annotations"] = {**metadata.get("annotations", {}), **annotations}
    return {**data, "metadata": metadata}
