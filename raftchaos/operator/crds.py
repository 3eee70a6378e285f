"""The CustomResourceDefinitions of ChaosOrchestration, ChaosScenario and ChaosSuite, generated from their models."""

import json
from collections.abc import Mapping
from typing import Final

import yaml

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.json_schema import Json, schema_of
from raftchaos.common.schema.names import NAME_PATTERN, NAME_RULE
from raftchaos.experiments.spec.documents import API_VERSION, ChaosOrchestration, ChaosScenario, ChaosSuite
from raftchaos.operator.schema import CelRules, to_structural_schema
from raftchaos.operator.status import ResourceStatus
from raftchaos.operator.suite_status import SuiteStatus

GROUP, _, VERSION = API_VERSION.partition("/")

_COUNT_OR_PERCENT_RULE: Final = {"count or percent, not both": "!has(self.count) || !has(self.percent)"}
_PODS_OR_SERVICES_RULE: Final = {
    "targetPods or targetServices, not both": "!has(self.targetPods) || !has(self.targetServices)"
}
_CROSS_FIELD_RULES: Final[CelRules] = {
    "TargetNodes": {
        "names or selector, not both": "!has(self.names) || !has(self.selector)",
        **_COUNT_OR_PERCENT_RULE,
    },
    "Step": {
        "one of scenario, faults and orchestration": "has(self.scenario) != has(self.faults)",
        "a step's orchestration field works only with `raftchaos run FILE`": "!has(self.orchestration)",
        "bisect or ramp, not both": "!has(self.bisect) || !has(self.ramp)",
        "backoffSeconds only together with retries": (
            "!has(self.backoffSeconds) || (has(self.retries) && self.retries > 0)"
        ),
        # `else` is reserved in CEL, so it is escaped.
        "else only together with `when`": "!has(self.__else__) || has(self.when)",
        **_PODS_OR_SERVICES_RULE,
    },
    "Probe": {"name and type, or objective": "has(self.objective) || (has(self.name) && has(self.type))"},
    "OrchestrationSpec": _PODS_OR_SERVICES_RULE,
    "TargetPods": {
        **_COUNT_OR_PERCENT_RULE,
        "names, selector or namespace": (
            "has(self.names) || has(self.__namespace__) || (has(self.selector) && size(self.selector) > 0)"
        ),
        "names or selector, not both": "!has(self.names) || !has(self.selector) || size(self.selector) == 0",
    },
    "TargetService": _COUNT_OR_PERCENT_RULE,
    "StrengthRange": {"different values for `from` and `to`": "self.from != self.to"},
    "Ramp": {"different values for `from` and `to`": "self.from != self.to"},
}
"""The CEL (Common Expression Language) rules that involve several fields, keyed by the name of their model class.

Each inner dict maps an error message to the condition that must hold. A message states what is expected, in the same
words as the model's own validation error.
"""

# These rules apply to the whole resource. Without a `fieldPath`, their messages would begin with "<nil>".
_VALID_NAME_RULE: Final = {
    "rule": f"size(self.metadata.name) <= 63 && self.metadata.name.matches('^{NAME_PATTERN}$')",
    "message": f"expected {NAME_RULE}",
    "fieldPath": ".metadata.name",
    "reason": "FieldValueForbidden",
}
_IMMUTABLE_SPEC_RULE: Final = {
    "rule": (
        "!has(oldSelf.status) || !has(oldSelf.status.taskId) || self.spec == oldSelf.spec"
        " || (has(oldSelf.status.phase) && oldSelf.status.phase == 'Scheduled')"
    ),
    "message": (
        "it was started, so it cannot be changed; `kubectl replace --force -f FILE` ends it and starts FILE again"
    ),
    "fieldPath": ".spec",
    "reason": "FieldValueForbidden",
}
_REQUEST_FIELDS: Final = ("application", "instance", "audit")
"""The fields of a suite's service that are copied into its experiments. Like those, they are left to validation."""

_PRINTER_COLUMNS: Final = {
    "Phase": ("string", ".status.phase", 0),
    "Step": ("integer", ".status.currentStep", 0),
    "Of": ("integer", ".status.totalSteps", 0),
    "%": ("integer", ".status.progress", 0),
    "Verdict": ("string", ".status.verdict", 0),
    "Age": ("date", ".metadata.creationTimestamp", 0),
    "Task": ("string", ".status.taskId", 1),
    "Why": ("string", ".status.message", 1),
}
"""The type, JSONPath and priority of each column of `kubectl get`. Priority 1 appears only with `-o wide`."""
_SUITE_PRINTER_COLUMNS: Final = {
    "Phase": ("string", ".status.phase", 0),
    "Progress": ("string", ".status.progress", 0),
    "Next": ("string", ".status.nextRunTime", 0),  # The type `date` shows an age, which a future time does not have.
    "Last": ("date", ".status.lastRun.endTime", 0),
    "Passed": ("integer", ".status.cells.passed", 0),
    "Failed": ("integer", ".status.cells.failed", 0),
    "Of": ("integer", ".status.cells.applicable", 0),
    "Not run": ("integer", ".status.cells.notRun", 0),
    "Outdated": ("integer", ".status.cells.outdated", 0),
    "Untested": ("integer", ".status.cells.untested", 0),
    "Message": ("string", ".status.message", 0),
}


def build_crds() -> list[Json]:
    """Return the definitions of ChaosOrchestration, ChaosScenario and ChaosSuite."""
    orchestration = _build_crd(ChaosOrchestration, ["chaos"], [_VALID_NAME_RULE, _IMMUTABLE_SPEC_RULE])
    version = orchestration["spec"]["versions"][0]
    _add_status(version, ResourceStatus, _PRINTER_COLUMNS)
    # An objective supplies the required fields of its probe, so a rule checks them instead.
    del version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["steadyState"]["items"]["required"]
    suite = _build_crd(ChaosSuite, [], [_VALID_NAME_RULE])
    suite_version = suite["spec"]["versions"][0]
    _add_status(suite_version, SuiteStatus, _SUITE_PRINTER_COLUMNS)
    _keep_suite_as_written(suite_version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"])
    return [orchestration, _build_crd(ChaosScenario, [], [_VALID_NAME_RULE]), suite]


def _keep_suite_as_written(fields: Json) -> None:
    """Change the schemas of a suite's fields so that the API server neither adds to its plan nor drops from it."""
    # A default also appears in the resources that were stored before it, whose signatures would then be invalid.
    del fields["maxResultAgeDays"]["default"]
    fields["checks"]["items"] = to_structural_schema({"type": "object"}, {})
    service = fields["services"]["additionalProperties"]
    service["nullable"] = True  # A name without options would be dropped.
    for name in _REQUEST_FIELDS:
        description = service["properties"][name]["description"]
        service["properties"][name] = to_structural_schema({"type": "object", "description": description}, {})


def _add_status(version: Json, model: type[SpecModel], columns: Mapping[str, tuple[str, str, int]]) -> None:
    version["schema"]["openAPIV3Schema"]["properties"]["status"] = to_structural_schema(schema_of(model), {})
    version["subresources"] = {"status": {}}
    version["additionalPrinterColumns"] = [
        {"name": name, "type": type_, "jsonPath": path, "priority": priority}
        for name, (type_, path, priority) in columns.items()
    ]


def as_yaml(documents: list[Json]) -> str:
    """Return the documents as one YAML stream for `kubectl apply -f -`."""
    # The JSON round trip duplicates shared objects, which YAML would otherwise write as aliases.
    copies = json.loads(json.dumps(documents))
    return yaml.safe_dump_all(copies, sort_keys=False, width=120, allow_unicode=True)


def _build_crd(
    model: type[ChaosOrchestration | ChaosScenario | ChaosSuite], short_names: list[str], rules: list[dict[str, str]]
) -> Json:
    kind = model.__name__
    spec = schema_of(model)["properties"]["spec"]
    singular = kind.lower()
    schema: Json = {
        "type": "object",
        "description": f"{model.__doc__} This is the same document that `raftchaos run` reads from a file.",
        "required": ["spec"],
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": {"type": "object", "properties": {"name": {"type": "string"}}},
            "spec": to_structural_schema(spec, _CROSS_FIELD_RULES),
        },
        "x-kubernetes-validations": rules,
    }
    names = {"kind": kind, "listKind": f"{kind}List", "plural": f"{singular}s", "singular": singular}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{singular}s.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {**names, "categories": ["raftchaos"], **({"shortNames": short_names} if short_names else {})},
            "versions": [{"name": VERSION, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        },
    }
