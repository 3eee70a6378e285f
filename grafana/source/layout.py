"""A dashboard around its rows: variables, links, annotations, and a place and a number for each panel."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

from grafana_foundation_sdk.builders import dashboard as builders
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import dashboard as models

from grafana.source.panels import SOURCE, Panel, Row
from grafana.source.queries import SCOPE, cluster
from raftchaos.dashboards.export import DEFAULT_RUNBOOKS_URL

COLUMNS: Final = 24

DASHBOARDS: Final = {
    "raftchaos-overview": "Overview",
    "raftchaos-distributed": "Distributed",
    "raftchaos-orchestration": "Orchestration",
    "raftchaos-analytics": "Analytics",
    "raftchaos-kubernetes": "Kubernetes",
}
"""Name of the file and of the dashboard in Grafana, and what it is called."""


def dashboard(name: str, purpose: str, rows: Sequence[Row], variables: Sequence[str] = ()) -> str:
    """The JSON of one dashboard, with those of the variables `node` and `task` that it uses."""
    made = builders.Dashboard(f"raftchaos / {DASHBOARDS[name]}").uid(name).description(purpose)
    made.tags(["raftchaos"]).readonly().timezone("browser").refresh("10s").time("now-30m", "now")
    made.tooltip(models.DashboardCursorSync.CROSSHAIR)
    for variable in (_source(), *_scope(), *(_QUERIED[name]() for name in variables)):
        made.with_variable(variable)
    for other, title in DASHBOARDS.items():
        if other != name:
            link = builders.DashboardLink(title).type(models.DashboardLinkType.LINK).url(f"/d/{other}")
            made.link(link.keep_time(True).include_vars(True))
    runbooks = (
        builders.DashboardLink("Runbooks").type(models.DashboardLinkType.LINK).url(f"{DEFAULT_RUNBOOKS_URL}/README.md")
    )
    made.link(runbooks.target_blank(True))
    made.annotation(_experiments())
    document = json.loads(JSONEncoder(sort_keys=True).encode(made.build()))
    document["annotations"]["list"][0] |= _MARKS
    document["panels"] = _placed(rows)
    return json.dumps(document, indent=2, sort_keys=True) + "\n"


def _placed(rows: Sequence[Row]) -> list[dict[str, Any]]:
    """The panels with positions, each row under the one before. A closed row holds its panels, as Grafana wants it."""
    placed: list[dict[str, Any]] = []
    top = 0
    number = 0
    for row in rows:
        number += 1
        heading = {"type": "row", "id": number, "title": row.title, "collapsed": not row.open, "panels": []}
        heading["gridPos"] = {"x": 0, "y": top, "w": COLUMNS, "h": 1}
        placed.append(heading)
        top += 1
        inside: list[dict[str, Any]] = []
        left = 0
        height = 0
        for panel in row.panels:
            if left + panel.width > COLUMNS:
                top = top + height
                left = 0
                height = 0
            number += 1
            inside.append(_drawn(panel, number, left, top))
            left = left + panel.width
            height = max(height, panel.height)
        top += height
        if row.open:
            placed += inside
        else:
            heading["panels"] = inside
    return placed


def _drawn(panel: Panel, number: int, left: int, top: int) -> dict[str, Any]:
    position = models.GridPos(x=left, y=top, w=panel.width, h=panel.height)
    document: dict[str, Any] = json.loads(JSONEncoder().encode(panel.builder.id(number).grid_pos(position).build()))
    return document


def _source() -> builders.DatasourceVariable:
    ours = models.VariableOption(text="raftchaos", value="raftchaos-prometheus")  # as grafana/provisioning names it
    return builders.DatasourceVariable("datasource").label("Data source").type("prometheus").current(ours)


def _scope() -> tuple[builders.QueryVariable, ...]:
    """Which scrape jobs and which peers."""
    return (
        _queried("job", "Job", "label_values(raftchaos_build_info, job)"),
        _queried("instance", "Instance", 'label_values(raftchaos_build_info{job=~"$job"}, instance)'),
    )


def _queried(name: str, label: str, query: str) -> builders.QueryVariable:
    made = builders.QueryVariable(name).label(label).datasource(SOURCE).query(query).multi(True).include_all(True)
    made.all_value(".+").refresh(models.VariableRefresh.ON_TIME_RANGE_CHANGED)
    return made.sort(models.VariableSort.ALPHABETICAL_ASC).current(models.VariableOption(text="All", value="$__all"))


def _node() -> builders.QueryVariable:
    return _queried("node", "Node", f"label_values(raftchaos_node_status{{{SCOPE}}}, node)")


def _task() -> builders.QueryVariable:
    return _queried("task", "Task", f"label_values(raftchaos_task_status{{{SCOPE}}}, task)")


_QUERIED = {"node": _node, "task": _task}


_MARKS: Final = {"titleFormat": "{{task}}", "step": "20s"}
"""What Grafana's data source reads of an annotation, and its builder does not know: without these the marks have no
names, and an experiment of less than a minute has no mark."""


def _experiments() -> builders.AnnotationQuery:
    """Marks the time in which each task ran."""
    running = f"{cluster('raftchaos_task_status', status='running')} == 1"
    made = builders.AnnotationQuery().name("Experiments").datasource(SOURCE).enable(True).icon_color("orange")
    return made.expr(running)
