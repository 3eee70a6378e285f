"""The schema of the chart's values, with which Helm refuses malformed ones before it installs anything."""

import json
from typing import Final

from raftchaos.analytics.objective_file import ObjectiveFile
from raftchaos.analytics.resources.catalog import DiscoveryFile
from raftchaos.common import limits
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.common.schema.names import NAME_PATTERN
from raftchaos.monitoring.notifiers.config import NOTIFIER_TYPES, WEBHOOK
from raftchaos.probes.catalog.base import SecretReference

_CONSOLE_URL_PATTERN: Final = r"^(https://[^/@?#\s]+|http://(127\.0\.0\.1|localhost)(:\d+)?)(/[^?#\s]*)?$"


def helm_values_schema() -> str:
    """Return the text of `values.schema.json`."""
    objectives = schema_of(ObjectiveFile)["properties"]["objectives"]
    discover = schema_of(DiscoveryFile)
    # A number is read as an expression that consists of it.
    entry = discover["properties"]["catalog"]["properties"]["resources"]["items"]
    entry["properties"]["capacity"]["type"] = ["string", "number"]
    # The model refuses credentials in `validate`. Helm must do so too, or it would copy them to a ConfigMap.
    for fields in (objectives["items"]["properties"], discover["properties"]):
        fields["headers"]["additionalProperties"] = schema_of(SecretReference)
        for address in ("prometheus", "proxyUrl"):
            fields[address]["pattern"] = "^https?://[^@?#]+$"
    properties = {
        "discover": discover,
        "objectives": objectives,
        "notifiers": {"type": "array", "maxItems": limits.MAX_NOTIFIERS, "items": _notifier_schema()},
        "imagePullSecrets": {"type": "array", "items": _closed_object(name={"type": "string"})},
        **dict.fromkeys(("voterPods", "operatorPods", "nodePods"), _pod_schema()),
    }
    return json.dumps({"type": "object", "properties": properties}, indent=2) + "\n"


def _notifier_schema() -> dict[str, object]:
    """Return the schema of one notifier. Slack's URL is a secret, so only a webhook has its URL in the values."""
    text = {"type": "string", "minLength": 1}
    notifier = _closed_object(
        name={"type": "string", "pattern": f"^{NAME_PATTERN}$", "maxLength": limits.MAX_NAME_LENGTH},
        type={"enum": list(NOTIFIER_TYPES)},
        url={"type": "string", "pattern": r"^https://[^/@\s]+(/\S*)?$", "maxLength": limits.MAX_PROBE_TEXT_LENGTH},
        secretKeyRef={**_closed_object(name=text, key=text), "required": ["name", "key"]},
        consoleUrl={"type": "string", "pattern": _CONSOLE_URL_PATTERN},
        only={"enum": ["failures"]},
    )
    return {
        **notifier,
        "required": ["name", "type", "secretKeyRef"],
        "if": {"properties": {"type": {"const": WEBHOOK}}},
        "then": {"required": ["url"]},
        "else": {"properties": {"url": False}},
    }


def _pod_schema() -> dict[str, object]:
    """Return the schema of the values for one kind of pod. The API server checks the details."""
    return _closed_object(
        tolerations={"type": "array", "items": {"type": "object"}},
        nodeSelector={"type": "object", "additionalProperties": {"type": "string"}},
        priorityClassName={"type": "string"},
        resources=_closed_object(requests={"type": "object"}, limits={"type": "object"}),
    )


def _closed_object(**properties: object) -> dict[str, object]:
    return {"type": "object", "properties": properties, "additionalProperties": False}
