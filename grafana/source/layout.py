"""Assemble a dashboard from its rows: variables, links, annotations, and each panel's position and ID."""

import json
from collections.abc import Callable, Sequence
from typing import Any, Final

from grafana_foundation_sdk.builders import dashboard as builders
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import dashboard as models

from grafana.source.panels import SOURCE, Panel, Row
from grafana.source.queries import SCOPE, cluster, selector
from raftchaos.monitoring.dashboards.export import DEFAULT_RUNBOOKS_URL

COLUMNS: Final = 24

DASHBOARDS: Final = {
    "raftchaos-overview": "Overview",
    "raftchaos-distributed": "Distributed",
    "raftchaos-orchestration": "Orchestration",
    "raftchaos-analytics": "Analytics",
    "raftchaos-kubernetes": "Kubernetes",
}
"""The title of each dashboard, by its file name, which is also its UID in Grafana."""


def dashboard(name: str, purpose: str, rows: Sequence[Row], variables: Sequence[str] = ()) -> str:
    """Return a dashboard's JSON. `variables` lists the optional variables that it uses."""
    builder = builders.Dashboard(f"raftchaos / {DASHBOARDS[name]}").uid(name).description(purpose)
    builder.tags(["raftchaos"]).readonly().timezone("browser").refresh("10s").time("now-30m", "now")
    builder.tooltip(models.DashboardCursorSync.CROSSHAIR)
    for variable in (_source(), *_scope(), *(_OPTIONAL_VARIABLES[name]() for name in variables)):
        builder.with_variable(variable)
    for other, title in DASHBOARDS.items():
        if other != name:
            link = builders.DashboardLink(title).type(models.DashboardLinkType.LINK).url(f"/d/{other}")
            builder.link(link.keep_time(True).include_vars(True))
    runbooks = builders.DashboardLink("Runbooks").type(models.DashboardLinkType.LINK).url(DEFAULT_RUNBOOKS_URL)
    builder.link(runbooks.target_blank(True))
    builder.annotation(_experiments()).annotation(_faults())
    document = json.loads(JSONEncoder(sort_keys=True).encode(builder.build()))
    for annotation in document["annotations"]["list"]:
        annotation.update(_ANNOTATION_EXTRAS[annotation["name"]])
    document["panels"] = _lay_out(rows)
    return json.dumps(document, indent=2, sort_keys=True) + "\n"


def _lay_out(rows: Sequence[Row]) -> list[dict[str, Any]]:
    """Lay out the rows from top to bottom. Grafana expects a collapsed row to contain its panels."""
    panels: list[dict[str, Any]] = []
    top = 0
    panel_id = 0
    for row in rows:
        panel_id += 1
        heading = {"type": "row", "id": panel_id, "title": row.title, "collapsed": not row.open, "panels": []}
        heading["gridPos"] = {"x": 0, "y": top, "w": COLUMNS, "h": 1}
        panels.append(heading)
        top += 1
        row_panels: list[dict[str, Any]] = []
        left = 0
        height = 0
        for panel in row.panels:
            if left + panel.width > COLUMNS:
                top = top + height
                left = 0
                height = 0
            panel_id += 1
            row_panels.append(_panel_json(panel, panel_id, left, top))
            left = left + panel.width
            height = max(height, panel.height)
        top += height
        if row.open:
            panels += row_panels
        else:
            heading["panels"] = row_panels
    return panels


def _panel_json(panel: Panel, panel_id: int, left: int, top: int) -> dict[str, Any]:
    position = models.GridPos(x=left, y=top, w=panel.width, h=panel.height)
    document: dict[str, Any] = json.loads(JSONEncoder().encode(panel.builder.id(panel_id).grid_pos(position).build()))
    return document


def _source() -> builders.DatasourceVariable:
    # This is the data source in grafana/provisioning.
    default = models.VariableOption(text="raftchaos", value="raftchaos-prometheus")
    return builders.DatasourceVariable("datasource").label("Data source").type("prometheus").current(default)


def _scope() -> tuple[builders.QueryVariable, ...]:
    """Return the variables that select scrape jobs and peers."""
    return (
        _query_variable("job", "Job", "label_values(raftchaos_build_info, job)"),
        _query_variable("instance", "Instance", 'label_values(raftchaos_build_info{job=~"$job"}, instance)'),
    )


def _query_variable(name: str, label: str, query: str) -> builders.QueryVariable:
    builder = builders.QueryVariable(name).label(label).datasource(SOURCE).query(query).multi(True).include_all(True)
    builder.all_value(".+").refresh(models.VariableRefresh.ON_TIME_RANGE_CHANGED)
    return builder.sort(models.VariableSort.ALPHABETICAL_ASC).current(models.VariableOption(text="All", value="$__all"))


def _node() -> builders.QueryVariable:
    return _query_variable("node", "Node", f"label_values(raftchaos_node_status{{{SCOPE}}}, node)")


def _task() -> builders.QueryVariable:
    return _query_variable("task", "Task", f"label_values(raftchaos_task_status{{{SCOPE}}}, task)")


def _proxy() -> builders.QueryVariable:
    return _query_variable(
        "proxy", "Proxy", f"label_values(raftchaos_latency_observed_seconds_count{{{SCOPE}}}, proxy)"
    )


def _objective() -> builders.QueryVariable:
    return _query_variable("objective", "Objective", f"label_values(raftchaos_objective_series{{{SCOPE}}}, objective)")


def _series() -> builders.QueryVariable:
    analyzed = selector("raftchaos_limit_warning", proxy="~$proxy|", objective="~$objective|")
    return _query_variable("series", "Series", f"label_values({analyzed}, series)")


_OPTIONAL_VARIABLES: Final[dict[str, Callable[[], builders.QueryVariable]]] = {
    "node": _node,
    "task": _task,
    "proxy": _proxy,
    "objective": _objective,
    "series": _series,
}


_ANNOTATION_EXTRAS: Final = {
    "Experiments": {"titleFormat": "{{task}}", "step": "20s"},
    "Faults": {"titleFormat": "{{fault}}", "step": "5s"},
}
"""Annotation settings that Grafana's data source reads but the SDK's builder lacks.

Without them, annotations have no titles, and experiments shorter than a minute are not marked.
"""


def _experiments() -> builders.AnnotationQuery:
    """Return the annotation that marks when each task ran."""
    running = f"{cluster('raftchaos_task_status', status='running')} == 1"
    builder = builders.AnnotationQuery().name("Experiments").datasource(SOURCE).enable(True).icon_color("orange")
    return builder.expr(running)


def _faults() -> builders.AnnotationQuery:
    """Return the annotation that shades the time in which a fault was active on one of the selected peers."""
    builder = builders.AnnotationQuery().name("Faults").datasource(SOURCE).enable(True).icon_color("red")
    return builder.expr(f"max by (fault) ({selector('raftchaos_active_faults')}) > 0")
