"""The schema of the chart's values, with which Helm refuses a malformed objective before it installs anything."""

from __future__ import annotations

import json

from raftchaos.analytics.resources.catalog import DiscoveryFile
from raftchaos.analytics.spec.objective_file import ObjectiveFile
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.probes.catalog.base import SecretReference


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
    properties = {"discover": discover, "objectives": objectives}
    return json.dumps({"type": "object", "properties": properties}, indent=2) + "\n"
