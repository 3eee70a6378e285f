"""Generate docs/reference/metrics.md: the catalog of metrics, with the panels and rules that use each."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from raftchaos.common import limits
from raftchaos.monitoring.metrics.catalog import BY_NAME, METRICS, max_series, operator
from raftchaos.monitoring.metrics.catalog.faults import FAULT_VALUES
from raftchaos.monitoring.metrics.catalog.metric import OTHER, DynamicLabel, LabelValues, Metric

ROOT: Final = Path(__file__).resolve().parents[2]
_NAME: Final = re.compile(r"\braftchaos_[a-z0-9_]+")
_HISTOGRAM_SUFFIX: Final = re.compile(r"_(bucket|count|sum)$")
RUNNING: Final = 20
"""The number of running tasks that the page assumes for a large cluster."""


def most_series() -> int:
    """Return the maximum number of series with 500 nodes and 1,000 tasks, of which 20 are running."""
    return max_series(limits.MAX_NODES, RUNNING, limits.MAX_FINISHED_TASKS, limits.MAX_VOTERS)


def metrics_page() -> str:
    """Return the text of the page."""
    usages = uses()
    lines = [
        "# Metrics",
        "",
        "Every peer serves its metrics at `/metrics` on its API address, in the Prometheus text format. They include",
        "the metrics of its child processes; the label `component` tells the processes apart. This page is",
        "generated (`make pages`); do not edit it.",
        "",
        "Every label value listed here is exported from the start, with the value 0. A label that holds names has one",
        "series per name, for as long as the named object exists. Metrics marked *cluster* describe the whole cluster",
        "and are exported by every peer. Aggregate them with `max by (job, …)` and their own labels, so that each",
        "cluster counts once. Their counters start when the peer starts. All other metrics describe the peer that",
        f"exports them. A value that is not listed, such as a fault from a plug-in, is reported as `{OTHER}`.",
        "",
        f"A voter exports at most {_rounded(most_series())} series in a cluster of {limits.MAX_NODES} nodes with "
        f"{RUNNING}",
        f"running tasks: up to {_rounded(max_series(0, 0, 0, 0))} that always exist, "
        f"{_series_per(nodes=1)} for each node,",
        f"{_series_per(voters=1)} for each voter, {_series_per(running=1)} for each running task and "
        f"{_series_per(ended=1)} for each of",
        f"the last {limits.MAX_TASK_SERIES} that ended. It also exports up to 2 for each objective, and up to 12",
        "for each series that it analyzes. Of the latter, an unknown value is left out.",
        "An observer exports no series of other nodes, so the total grows linearly with the cluster. The response is",
        "compressed if the request accepts gzip, as that of Prometheus does.",
        "",
        *_table(METRICS, usages),
        "",
        "## The operator",
        "",
        "`raftchaos operator run --listen HOST:PORT` serves these metrics at `/metrics`, over TLS. All operators",
        "report the same values for the experiments, so aggregate these with `max by (job, …)` too.",
        "",
        *_table(operator.METRICS, usages),
    ]
    return "\n".join(lines) + "\n"


def _table(metrics: Sequence[Metric], usages: Mapping[str, list[str]]) -> Iterator[str]:
    yield "| metric | type | unit | labels | meaning | used by |"
    yield "|---|---|---|---|---|---|"
    yield from (_row(metric, usages.get(metric.name, [])) for metric in metrics)


def _rounded(number: int) -> str:
    """Round up to the next hundred, so that a new fault rarely changes the page."""
    return f"{-(-number // 100) * 100:,}".replace(",", " ")


def _series_per(**counts: int) -> int:
    zeros = dict.fromkeys(("nodes", "running", "ended", "voters"), 0)
    return max_series(**{**zeros, **counts}) - max_series(**zeros)


def _row(metric: Metric, used_by: list[str]) -> str:
    labels = "<br>".join(f"`{name}`: {_values(values)}" for name, values in metric.labels.items())
    scope = " *(cluster)*" if metric.cluster_wide else ""
    buckets = f" Buckets: {', '.join(f'{bound:g}' for bound in metric.buckets)}." if metric.buckets else ""
    meaning = f"{metric.description}.{buckets}{scope}"
    return f"| `{metric.name}` | {metric.type} | {metric.unit} | {labels} | {meaning} | {'<br>'.join(used_by)} |"


def _values(values: LabelValues) -> str:
    if values is FAULT_VALUES:
        return f"each [fault](faults.md), `{OTHER}`"
    return values.value if isinstance(values, DynamicLabel) else ", ".join(f"`{value}`" for value in values)


def uses(root: Path = ROOT) -> Mapping[str, list[str]]:
    """Return the panels and rules that use each metric, in the order of their files."""
    places_by_metric: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for place, expression in (*_panels(root), *_rules(root)):
        for name in _NAME.findall(expression):
            base = _HISTOGRAM_SUFFIX.sub("", name)
            places_by_metric[name if name in BY_NAME else base][place] = None
    return {name: list(places) for name, places in places_by_metric.items()}


def _panels(root: Path) -> Iterator[tuple[str, str]]:
    for path in sorted((root / "grafana" / "dashboards").glob("*.json")):
        for panel in _flatten(json.loads(path.read_text()).get("panels", ())):
            for target in panel.get("targets", ()):
                yield f"{path.stem}: {panel['title']}", str(target.get("expr", ""))


def _flatten(panels: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    for panel in panels:
        yield panel
        yield from _flatten(panel.get("panels", []))


def _rules(root: Path) -> Iterator[tuple[str, str]]:
    for path in sorted((root / "deploy" / "prometheus").rglob("*.y*ml")):
        for document in yaml.safe_load_all(path.read_text()):
            groups = document.get("groups", ()) if isinstance(document, dict) else ()
            for rule in (rule for group in groups for rule in group.get("rules", ())):
                kind = "alert" if "alert" in rule else "rule"
                yield f"{kind} {rule.get('alert') or rule.get('record')}", str(rule.get("expr", ""))
