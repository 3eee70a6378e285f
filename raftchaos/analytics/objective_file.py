"""Objectives as users write them, in a file or in Helm's values, and their validation."""

import re
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos.analytics.results.recorded_metrics import is_recorded
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, ObjectiveUnit, PrometheusSource
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.base import Constraint, SpecModel
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.common.schema.validator import parse_model
from raftchaos.common.schema.values import Name
from raftchaos.common.schema.violations import InvalidValue, Violation
from raftchaos.probes.catalog.base import FilePath, ProbeHeaders, SecretReference, Text, Url
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters, QueryValue
lazy from raftchaos.common.schema.yaml_loader import read_yaml, validate_with_typed_text

_NOT_RECORDED: Final = Constraint(
    lambda name: not is_recorded(name), "another name, since each peer records a metric of this one"
)
_SECRET_EXAMPLE: Final = "`Authorization: {valueFrom: NAME}`"
_TENANT_HEADER: Final = re.compile(r"(.*[-_])?(tenant|(tenant|org|account|project)[-_]?id)", re.IGNORECASE)
"""The headers whose values may be stored, such as Mimir's `X-Scope-OrgID` and Thanos' `THANOS-TENANT`."""


class PrometheusAccess(SpecModel):
    """The address of a Prometheus, and what the peers need to query it."""

    prometheus: Annotated[Url, "Address of Prometheus, such as http://prometheus:9090."]
    headers: Annotated[
        ProbeHeaders | None,
        "Request headers, by name. One that names a tenant, such as X-Scope-OrgID or THANOS-TENANT, may be text. Any "
        "other is `{valueFrom: NAME}`, a secret of the peer.",
    ] = None
    ca_file: Annotated[FilePath | None, "PEM file on the peer, with the CA certificates to trust."] = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    proxy_url: Annotated[Url | None, "HTTP proxy through which to reach the server."] = None

    def validate_with(self, query: str) -> Violation | None:
        """Return what is wrong with sending a query in this way, or None if nothing is."""
        # Credentials are refused here, because an error about a single field would quote its value.
        if not all(map(_TENANT_HEADER.fullmatch, self._literal_headers())):
            return InvalidValue(
                f"headers that name a secret, as in {_SECRET_EXAMPLE}, since the cluster stores no credentials; "
                "only one that names a tenant, such as X-Scope-OrgID, may be text"
            )
        if "@" in self.prometheus or any(sign in (self.proxy_url or "") for sign in "@?#"):
            return InvalidValue(f"an address without credentials; use a header such as {_SECRET_EXAMPLE}")
        parameters = PrometheusParameters(
            url=self.prometheus,
            query=query,
            headers=self.headers,
            ca_file=self.ca_file,
            verify=self.verify,
            proxy_url=self.proxy_url,
        )
        return parameters.validate()

    def source(self, query: str) -> PrometheusSource:
        """Return a query to this server, in the form that the cluster stores."""
        secret_headers = {
            header: value.value_from
            for header, value in (self.headers or {}).items()
            if isinstance(value, SecretReference)
        }
        return PrometheusSource(
            url=self.prometheus,
            query=query,
            secret_headers=secret_headers,
            ca_file=self.ca_file,
            verify=self.verify,
            proxy_url=self.proxy_url,
            tenant_headers=self._literal_headers(),
        )

    def _literal_headers(self) -> dict[str, str]:
        return {header: value for header, value in (self.headers or {}).items() if isinstance(value, str)}


class ObjectiveEntry(PrometheusAccess):
    """A query in PromQL whose series the peers forecast, and optionally the limits within which they should stay."""

    name: Annotated[Name, _NOT_RECORDED, "Name of the objective, unique within the cluster."]
    kind: Annotated[
        Literal["traffic", "errors", "latency", "saturation"],
        "What the query measures: traffic, errors, latency or saturation.",
    ]
    query: Annotated[Text, "An instant query in PromQL, which may return many series."]
    below: Annotated[QueryValue | None, "Each series should stay below this number."] = None
    above: Annotated[QueryValue | None, "Each series should stay above this number."] = None
    alert_on_anomalies: Annotated[bool, "Whether anomalies raise an alert; default false. A limit always does."] = False
    maximum: Annotated[QueryValue | None, "The highest possible value, such as 1 for a share. It caps forecasts."] = (
        None
    )
    unit: Annotated[
        ObjectiveUnit | None, "Unit of the query's values, for display; by default, that in the names of its metrics."
    ] = None
    transient: Annotated[
        bool, "Whether series come and go, so that one may end without making the objective unknown; default false."
    ] = False
    countdown: Annotated[
        bool, "Whether the query returns the days until a date, which needs no forecast; default false."
    ] = False

    def validate(self) -> Violation | None:
        if violation := self.validate_with(self.query):
            return violation
        if self.countdown and (self.above is None or self.below is not None):
            return InvalidValue("`above` as the only limit of a countdown, such as `above: 7` for a week")
        return None if self.above is None else PrometheusExpected(above=self.above, below=self.below).validate()

    def resolve(self) -> Objective:
        """Return the objective in the form that the cluster stores."""
        return Objective(
            name=self.name,
            kind=ObjectiveKind(self.kind),
            source=self.source(self.query),
            below=self.below,
            above=self.above,
            alert_on_anomalies=self.alert_on_anomalies,
            maximum=self.maximum,
            unit=self.unit,
            is_transient=self.transient,
            is_countdown=self.countdown,
        )


class ObjectiveFile(SpecModel):
    """A list of objectives."""

    objectives: Annotated[list[ObjectiveEntry], Meta(max_length=limits.MAX_CLUSTER_OBJECTIVES), "The objectives."]

    def validate(self) -> Violation | None:
        for name, count in Counter(entry.name for entry in self.objectives).items():
            if count > 1:
                return InvalidValue(f"each name once, but {count} objectives are named {name}")
        return None


def read_objectives(text: str, file: str) -> list[Objective]:
    """Return the objectives in YAML text. `file` names the text in errors.

    Raises:
        InvalidDocument: The text is invalid. The error lists all problems with their lines.
    """
    return [entry.resolve() for entry in read_model(ObjectiveFile, text, file).objectives]


def read_model[ModelT: SpecModel](model: type[ModelT], text: str, file: str) -> ModelT:
    """Return the only document in YAML text as an instance of `model`. Raises like `read_objectives`."""

    def read(problems: Problems) -> ModelT | None:
        documents = read_yaml(text, file, problems)
        if len(documents) != 1 and not problems.recorded:
            problems.add(Origin(file), (), f"{len(documents)} documents", InvalidValue("one"))
        problems.raise_if_any()
        return parse_model(model, documents[0].data, partial(problems.add, documents[0].origin))

    instance, problems = validate_with_typed_text(read)
    problems.raise_if_any()
    assert instance is not None, "data without problems yields a model"
    return instance


def validate_objectives(objectives: Sequence[Objective], source: str) -> None:
    """Apply the rules for a file to objectives that were built otherwise. `source` names them in errors.

    Raises:
        InvalidDocument: An objective is invalid.
        UsageError: An objective has no query.
    """
    problems = Problems()
    data = {"objectives": [_to_entry(objective) for objective in objectives]}
    parse_model(ObjectiveFile, data, partial(problems.add, Origin(source)))
    problems.raise_if_any()


def _to_entry(objective: Objective) -> dict[str, Any]:
    if not isinstance(objective.source, PrometheusSource):
        raise UsageError(
            f"found a recorded metric in the objective {objective.name!r:.100}, expected a query",
            hint="set the limit of a peer's own metric with `raftchaos peer --objective METRIC=LIMIT`",
        )
    parameters = objective.source.probe_parameters()
    url = parameters.pop("url")
    entry = {"name": objective.name, "kind": objective.kind.value, "countdown": objective.is_countdown}
    return {**entry, "prometheus": url, **parameters, **objective.limits}
