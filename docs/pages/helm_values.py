"""The schema of the chart's values, with which Helm refuses a malformed objective before it installs anything."""

from __future__ import annotations

import json

from raftchaos.analytics.spec.objective_file import ObjectiveFile
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.probes.catalog.base import SecretReference


def helm_values_schema() -> str:
    """Return the text of `values.schema.json`."""
    objectives = schema_of(ObjectiveFile)["properties"]["objectives"]
    # The model refuses credentials in `validate`. Helm must do so too, or it would copy them to a ConfigMap.
    fields = objectives["items"]["properties"]
    fields["headers"]["additionalProperties"] = schema_of(SecretReference)
    for address in ("prometheus", "proxyUrl"):
        fields[address]["pattern"] = "^https?://[^@?#]+$"
    return json.dumps({"type": "object", "properties": {"objectives": objectives}}, indent=2) + "\n"
