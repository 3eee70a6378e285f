"""docs/metrics.md: the catalogue as a page, with who uses each metric."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from raftchaos import limits
from raftchaos.telemetry.catalogue import BY_NAME, METRICS, max_series, operator
from raftchaos.telemetry.catalogue.faults import FAULT_VALUES
from raftchaos.telemetry.catalogue.metric import OTHER, DynamicLabel, LabelValues, Metric

ROOT: Final = Path(__file__).resolve().parents[2]
_NAME: Final = re.compile(r"\braftchaos_[a-z0-9_]+")
_PARTS: Final = re.compile(r"_(bucket|count|sum)$")
RUNNING: Final = 20
"""Running tasks of the large cluster in the page and the benchmark."""


def most_series() -> int:
    """The bound of a large cluster: 500 nodes, 1 000 tasks in the state, 20 of them running."""
    return max_series(limits.MAX_NODES, RUNNING, limits.MAX_FINISHED_TASKS, limits.MAX_VOTERS)


def metrics_page() -> str:
    """The text of docs/metrics.md."""
    used = uses()
    lines = [
        "# Metrics",
        "",
        "Every peer serves its metrics at `/metrics` of its API address, in the Prometheus text format. They include",
        "those of its other processes, with the label `component` where a family has one series for each. This page is",
        "generated (`make pages`); do not edit it.",
        "",
        "All label values listed here exist from the start, with 0. A label whose values are names has a series for",
        "each of them, which ends with it. Metrics marked *cluster* describe the whole cluster, and every peer exports",
        "them: read them with `max by (job, …)` and their labels, so that each cluster counts once; their counters",
        "count since the peer started. The others describe the peer that exports them. Anything without a listed value",
        f"counts as `{OTHER}`, such as a fault of an installed package.",
        "",
        f"A peer exports at most {_rounded(most_series())} series in a cluster of {limits.MAX_NODES} nodes with "
        f"{RUNNING}",
        f"running tasks: up to {_rounded(max_series(0, 0, 0, 0))} that always exist, {_each(nodes=1)} for each node,",
        f"{_each(voters=1)} for each voter, {_each(running=1)} for each running task and {_each(ended=1)} for each of",
        f"the last {limits.MAX_TASK_SERIES} that ended.",
        "",
        *_table(METRICS, used),
        "",
        "## The operator",
        "",
        "`raftchaos operator run --listen HOST:PORT` serves these at `/metrics` there, over TLS. All operators say the",
        "same of the experiments, so read these with `max by (job, …)`, too.",
        "",
        *_table(operator.METRICS, used),
    ]
    return "\n".join(lines) + "\n"


def _table(metrics: Sequence[Metric], used: Mapping[str, list[str]]) -> Iterator[str]:
    yield "| metric | type | unit | labels | meaning | used by |"
    yield "|---|---|---|---|---|---|"
    yield from (_row(metric, used.get(metric.name, [])) for metric in metrics)


def _rounded(number: int) -> str:
    """Up to the next hundred, so that a new fault seldom changes it."""
    return f"{-(-number // 100) * 100:,}".replace(",", " ")


def _each(**one: int) -> int:
    nothing = dict.fromkeys(("nodes", "running", "ended", "voters"), 0)
    return max_series(**{**nothing, **one}) - max_series(**nothing)


def _row(metric: Metric, used: list[str]) -> str:
    labels = "<br>".join(f"`{name}`: {_values(values)}" for name, values in metric.labels.items())
    scope = " *(cluster)*" if metric.cluster_wide else ""
    buckets = f" Buckets: {', '.join(f'{bound:g}' for bound in metric.buckets)}." if metric.buckets else ""
    meaning = f"{metric.description}.{buckets}{scope}"
    return f"| `{metric.name}` | {metric.type} | {metric.unit} | {labels} | {meaning} | {'<br>'.join(used)} |"


def _values(values: LabelValues) -> str:
    if values is FAULT_VALUES:
        return f"each [fault](faults.md), `{OTHER}`"
    return values.value if isinstance(values, DynamicLabel) else ", ".join(f"`{value}`" for value in values)


def uses(root: Path = ROOT) -> Mapping[str, list[str]]:
    """Which panels of the dashboards and which rules use each metric, in the order of their files."""
    found: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for place, expression in (*_panels(root), *_rules(root)):
        for name in _NAME.findall(expression):
            base = _PARTS.sub("", name)
            found[name if name in BY_NAME else base][place] = None
    return {name: list(places) for name, places in found.items()}


def _panels(root: Path) -> Iterator[tuple[str, str]]:
    for path in sorted((root / "grafana" / "dashboards").glob("*.json")):
        for panel in _inside(json.loads(path.read_text()).get("panels", ())):
            for target in panel.get("targets", ()):
                yield f"{path.stem}: {panel['title']}", str(target.get("expr", ""))


def _inside(panels: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    for panel in panels:
        yield panel
        yield from _inside(panel.get("panels", []))


def _rules(root: Path) -> Iterator[tuple[str, str]]:
    for path in sorted((root / "deploy" / "prometheus").rglob("*.y*ml")):
        for document in yaml.safe_load_all(path.read_text()):
            groups = document.get("groups", ()) if isinstance(document, dict) else ()
            for rule in (rule for group in groups for rule in group.get("rules", ())):
                kind = "alert" if "alert" in rule else "rule"
                yield f"{kind} {rule.get('alert') or rule.get('record')}", str(rule.get("expr", ""))
