"""The table of all API routes, with their required roles and the descriptions of their query parameters.

Routes with `Role.OPEN` need no credentials.
"""

from functools import cache
from typing import Any, Final

import msgspec
from aiohttp import web

from raftchaos.analytics.results import views as analytics_types
from raftchaos.analytics.results.moved import MovedMetricsResponse
from raftchaos.analytics.results.objectives import ObjectiveAnalysisResponse
from raftchaos.api import events, openapi
from raftchaos.api.context import Context
from raftchaos.api.forward import forward_to_analyzing_node, forward_to_node
from raftchaos.api.handlers import (
    access,
    analytics,
    autopilot,
    backups,
    console,
    discovery,
    documents,
    matrix,
    mutations,
    objectives,
    queries,
    reports,
    scenarios,
    schedules,
    suite_plans,
    suite_reports,
    suites,
    temporary_proxies,
)
from raftchaos.api.route_spec import Route, RouteHandler
from raftchaos.client.messages import access as access_types
from raftchaos.client.messages import cluster, faults
from raftchaos.client.messages import objectives as objective_types
from raftchaos.client.messages import scenarios as scenario_types
from raftchaos.client.messages import schedules as schedule_types
from raftchaos.client.messages import suite_plans as plan_types
from raftchaos.client.messages import suites as suite_types
from raftchaos.client.messages.audit import AuditTrail
from raftchaos.client.messages.autopilot import AutopilotBody, AutopilotView, RejoinBody, RejoinResponse
from raftchaos.client.messages.matrix import Matrix
from raftchaos.client.messages.problems import RepairBody, RepairResponse
from raftchaos.client.messages.reverts import DismissalBody, DismissalResponse, RevertConfirmation
from raftchaos.client.messages.temporary_proxies import OwnedProxies, TemporaryProxyBody, UpstreamBody
from raftchaos.common import limits
from raftchaos.common.identity.roles import Role
from raftchaos.experiments.validation.messages import CheckResponse, PreviewBody
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS, ServiceMap
from raftchaos.verdicts.results import tasks
from raftchaos.verdicts.results.report import TaskReport

PREFIX: Final = "/api/v1"

# ---- Descriptions of query parameters, for the OpenAPI document

_CONSISTENCY_QUERY: Final = {
    "consistency": "`strong`: the response reflects every write that was committed before the request; "
    "fails with 503 if the cluster has no majority",
    "atLeast": "a Raft index that the caller has seen; the peer waits up to a second to reach it",
}
_STATUS_QUERY: Final = {
    "otherNodes": "false: do not get the other nodes' warnings and health from the leader, which can take "
    f"{limits.HEALTH_REPORTS_TIMEOUT:g} s; `unsafeReasons` then leaves those out",
    **_CONSISTENCY_QUERY,
}
_MATRIX_QUERY: Final = {
    "beforeFirstRun": "true: a suite that has not run has a matrix too, whose run has no id",
    **_CONSISTENCY_QUERY,
}
_SUITE_RUNS_QUERY: Final = {"suite": "only the runs of the suite with this name", **_CONSISTENCY_QUERY}
_SUITE_REPORT_QUERY: Final = {"format": "html (default), markdown, junit or json", **_CONSISTENCY_QUERY}
_SUITE_PLAN_QUERY: Final = {"cell": "also return the experiment of the cell with this name", **_CONSISTENCY_QUERY}
_LIMIT_QUERY: Final = {"limit": f"the maximum number of results, 1 to {limits.MAX_PAGE_SIZE}"}
_PAGE_QUERY: Final = {
    **_LIMIT_QUERY,
    "after": "the id of the last task on the previous page",
    "search": "only tasks that have all these words in their id, name, description, status or outcome",
    **_CONSISTENCY_QUERY,
}
_DISCOVERY_QUERY: Final = {
    "seconds": f"how long to watch, from 0 to {MAX_WATCH_SECONDS} (default: {DEFAULT_WATCH_SECONDS})"
}
_EVENTS_QUERY: Final = {"task": "only the events of this task", "after": "start after this event id or Raft index"}
_REVERTS_QUERY: Final = {"task": "only the faults of this task", **_CONSISTENCY_QUERY}
_AUDIT_QUERY: Final = {**_LIMIT_QUERY, "after": "start after this Raft index"}
_NODE_QUERY: Final = {"node": "the node to query; default: this peer's node"}
_SINCE_QUERY: Final = {
    "since": "only anomalies open at or after this time, in seconds since 1970-01-01 UTC; default: an hour ago",
    **_NODE_QUERY,
}
_RANGE_QUERY: Final = {
    "start": "seconds since 1970-01-01 UTC; default: an hour before the end",
    "end": "seconds since 1970-01-01 UTC; default: now",
    **_NODE_QUERY,
}
_SERIES_QUERY: Final = {
    **_RANGE_QUERY,
    "stepSeconds": "the interval between readings; default: the finest resolution stored for the range",
}
_DECOMPOSITION_QUERY: Final = {
    **_RANGE_QUERY,
    "start": "seconds since 1970-01-01 UTC; default: a week before the end",
    "stepSeconds": "the interval between readings; default: chosen from the data",
    "periodSeconds": "the lengths of the seasons, separated by commas; default: detected automatically",
}
_HORIZON_QUERY: Final = {
    "horizon": f"minutes, 1 to {limits.MAX_FORECAST_MINUTES}; default: 30, and a day for an objective",
    **_DECOMPOSITION_QUERY,
}
_TREND_QUERY: Final = {**_DECOMPOSITION_QUERY, **_RANGE_QUERY}
_REPORT_QUERY: Final = {
    "soFar": "true: also report on a running task, covering its last 15 minutes",
    "anomalies": "false: leave out the anomalies, which can take seconds to compute",
    "movedMetrics": "false: do not search Prometheus for the metrics that moved, which can take seconds",
    **_CONSISTENCY_QUERY,
}
_MOVED_METRICS_QUERY: Final = {
    "local": "true: do not pass the request on to the peer that has access to Prometheus",
    **_CONSISTENCY_QUERY,
}
# Peers use these parameters to fetch each other's records of a task, from which they build the task's report.
_RECORD_QUERY: Final = {
    "includeTask": "true: also include the task itself, with its experiment and its runs",
    "until": "for a running task: include data up to this time, in milliseconds since 1970-01-01 UTC",
    **_CONSISTENCY_QUERY,
}


OCTET_STREAM: Final = "application/octet-stream"


def _api(
    method: str, path: str, role: Role, handler: RouteHandler, response_type: Any = dict[str, Any], **options: Any
) -> Route:
    """Return a route whose path is `path` prefixed with `PREFIX`."""
    return Route(method=method, path=PREFIX + path, role=role, handler=handler, response_type=response_type, **options)


async def _openapi(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the OpenAPI document of this API."""
    return web.json_response(body=_encoded_openapi())


@cache
def _encoded_openapi() -> bytes:
    return msgspec.json.encode(openapi.document(ROUTES))


ROUTES: Final[tuple[Route, ...]] = (
    _api("GET", "/status", Role.VIEWER, queries.status, cluster.ClusterStatus, query=_STATUS_QUERY),
    _api("GET", "/nodes", Role.VIEWER, queries.nodes, cluster.Nodes, query=_CONSISTENCY_QUERY),
    _api("GET", "/nodes/{name}", Role.VIEWER, queries.node, cluster.NodeView, query=_CONSISTENCY_QUERY),
    _api("POST", "/nodes/{name}/drain", Role.OPERATOR, mutations.drain, cluster.NodeView),
    _api("POST", "/nodes/{name}/uncordon", Role.OPERATOR, mutations.uncordon, cluster.NodeView),
    _api("POST", "/nodes/{name}/promote", Role.ADMIN, mutations.promote, cluster.NodeView),
    _api("DELETE", "/nodes/{name}", Role.ADMIN, mutations.remove_node, cluster.NodeRemovalResponse),
    _api("POST", "/confirm-move", Role.ADMIN, mutations.confirm_move, cluster.MoveConfirmation),
    _api("GET", "/autopilot", Role.VIEWER, autopilot.show, AutopilotView, query=_CONSISTENCY_QUERY),
    _api("POST", "/autopilot", Role.ADMIN, autopilot.configure, AutopilotView, body=AutopilotBody),
    _api("GET", "/tasks", Role.VIEWER, queries.tasks, tasks.Tasks, query=_PAGE_QUERY),
    _api("POST", "/tasks", Role.OPERATOR, mutations.submit, tasks.TaskView, body=tasks.TaskBody),
    _api("POST", "/tasks/preview", Role.VIEWER, mutations.preview, tasks.PreviewResponse, body=PreviewBody),
    _api("POST", "/documents/check", Role.VIEWER, documents.check, CheckResponse, body=tasks.CheckBody),
    _api("GET", "/tasks/{id}", Role.VIEWER, queries.task, tasks.TaskView, query=_CONSISTENCY_QUERY),
    _api("GET", "/tasks/{id}/report", Role.VIEWER, reports.report, TaskReport, query=_REPORT_QUERY),
    _api(
        "GET",
        "/tasks/{id}/moved-metrics",
        Role.VIEWER,
        reports.moved_metrics,
        MovedMetricsResponse,
        query=_MOVED_METRICS_QUERY,
    ),
    _api("GET", "/tasks/{id}/page", Role.VIEWER, reports.page, query=_CONSISTENCY_QUERY, media_type="text/html"),
    _api("POST", "/tasks/{id}/cancel", Role.OPERATOR, mutations.cancel, tasks.TaskView, body=tasks.CancelBody),
    _api("POST", "/tasks/{id}/rerun", Role.OPERATOR, mutations.rerun, tasks.TaskView, body=tasks.RerunBody),
    _api("POST", "/tasks/{id}/pause", Role.OPERATOR, mutations.pause, tasks.TaskView),
    _api("POST", "/tasks/{id}/resume", Role.OPERATOR, mutations.resume_task, tasks.TaskView),
    _api("POST", "/tasks/{id}/approve", Role.OPERATOR, mutations.approve, tasks.TaskView),
    _api("GET", "/schedules", Role.VIEWER, schedules.schedules, schedule_types.Schedules, query=_CONSISTENCY_QUERY),
    _api("POST", "/schedules", Role.OPERATOR, schedules.save, schedule_types.ScheduleView, body=tasks.ScheduleBody),
    _api(
        "GET",
        "/schedules/{name}",
        Role.VIEWER,
        schedules.schedule,
        schedule_types.ScheduleView,
        query=_CONSISTENCY_QUERY,
    ),
    _api("POST", "/schedules/{name}/suspend", Role.OPERATOR, schedules.suspend, schedule_types.ScheduleView),
    _api("POST", "/schedules/{name}/resume", Role.OPERATOR, schedules.resume, schedule_types.ScheduleView),
    _api(
        "POST",
        "/schedules/{name}/trigger",
        Role.OPERATOR,
        schedules.trigger,
        tasks.TaskView,
        body=schedule_types.TriggerBody,
    ),
    _api("DELETE", "/schedules/{name}", Role.OPERATOR, schedules.remove_schedule, cluster.RemovalResponse),
    _api("GET", "/suites", Role.VIEWER, suites.suites, suite_types.Suites, query=_CONSISTENCY_QUERY),
    _api("POST", "/suites", Role.OPERATOR, suites.save, suite_types.SuiteView, body=suite_types.SaveSuiteBody),
    _api("GET", "/suites/{name}", Role.VIEWER, suites.suite, suite_types.SuiteView, query=_CONSISTENCY_QUERY),
    _api(
        "GET",
        "/suites/{name}/document",
        Role.VIEWER,
        suites.document,
        suite_types.SuiteDocument,
        query=_CONSISTENCY_QUERY,
    ),
    _api("GET", "/suites/{name}/matrix", Role.VIEWER, suites.matrix, suite_types.SuiteMatrix, query=_MATRIX_QUERY),
    _api(
        "GET",
        "/suites/{name}/report",
        Role.VIEWER,
        suite_reports.matrix_report,
        query=_SUITE_REPORT_QUERY,
        media_type="text/html",
    ),
    _api(
        "GET",
        "/suites/{name}/plan",
        Role.VIEWER,
        suite_plans.plan_saved_suite,
        plan_types.SuitePlanView,
        query=_SUITE_PLAN_QUERY,
    ),
    _api(
        "POST",
        "/suite-plans",
        Role.OPERATOR,
        suite_plans.plan_document,
        plan_types.SuitePlanView,
        body=plan_types.SuitePlanBody,
    ),
    _api("POST", "/suites/{name}/suspend", Role.OPERATOR, suites.suspend, suite_types.SuiteView),
    _api("POST", "/suites/{name}/resume", Role.OPERATOR, suites.resume, suite_types.SuiteView),
    _api(
        "POST",
        "/suites/{name}/start",
        Role.OPERATOR,
        suites.start,
        suite_types.SuiteRunView,
        body=suite_types.StartSuiteBody,
    ),
    _api("DELETE", "/suites/{name}", Role.OPERATOR, suites.remove, cluster.RemovalResponse),
    _api("GET", "/suite-runs", Role.VIEWER, suites.runs, suite_types.SuiteRuns, query=_SUITE_RUNS_QUERY),
    _api(
        "POST", "/suite-runs", Role.OPERATOR, suites.submit_run, suite_types.SuiteRunView, body=suite_types.SuiteRunBody
    ),
    _api("GET", "/suite-runs/{id}", Role.VIEWER, suites.run, suite_types.SuiteRunView, query=_CONSISTENCY_QUERY),
    _api(
        "GET",
        "/suite-runs/{id}/report",
        Role.VIEWER,
        suite_reports.report,
        query=_SUITE_REPORT_QUERY,
        media_type="text/html",
    ),
    _api("POST", "/suite-runs/{id}/renew", Role.OPERATOR, suites.renew_run, suite_types.SuiteRunView),
    _api(
        "POST",
        "/suite-runs/{id}/cancel",
        Role.OPERATOR,
        suites.cancel_run,
        suite_types.SuiteRunView,
        body=suite_types.CancelSuiteRunBody,
    ),
    _api("GET", "/templates", Role.VIEWER, scenarios.templates, scenario_types.Templates),
    _api("GET", "/freezes", Role.VIEWER, schedules.freezes, schedule_types.Freezes, query=_CONSISTENCY_QUERY),
    _api(
        "POST",
        "/freezes",
        Role.OPERATOR,
        schedules.create_freeze,
        schedule_types.Freezes,
        body=schedule_types.FreezeBody,
    ),
    _api("DELETE", "/freezes/{id}", Role.OPERATOR, schedules.remove_freeze, cluster.RemovalResponse),
    _api(
        "GET", "/objectives", Role.VIEWER, objectives.objectives, objective_types.Objectives, query=_CONSISTENCY_QUERY
    ),
    _api(
        "POST",
        "/objectives",
        Role.OPERATOR,
        objectives.save_objectives,
        objective_types.SavedObjectives,
        body=objective_types.ObjectivesBody,
    ),
    _api(
        "POST",
        "/objectives/query",
        Role.OPERATOR,
        objectives.query_values,
        objective_types.QueryValues,
        body=objective_types.QueryBody,
    ),
    _api("DELETE", "/objectives/{name}", Role.OPERATOR, objectives.remove_objective, cluster.RemovalResponse),
    # Discovery makes every node work, and shows programs that no experiment has named, so viewers may not start it.
    _api("GET", "/discovery", Role.OPERATOR, discovery.service_map, ServiceMap, query=_DISCOVERY_QUERY),
    _api("GET", "/discovery/node", Role.OPERATOR, discovery.node_inventory, NodeInventory, query=_DISCOVERY_QUERY),
    _api(
        "POST",
        "/discovery/watch",
        Role.OPERATOR,
        discovery.watch,
        plan_types.WatchedServices,
        body=plan_types.WatchBody,
    ),
    _api(
        "POST",
        "/discovery/suite",
        Role.OPERATOR,
        suite_plans.propose_suite,
        plan_types.SuiteProposal,
        body=plan_types.SuiteProposalBody,
    ),
    _api("GET", "/matrix", Role.VIEWER, matrix.matrix, Matrix, query=_CONSISTENCY_QUERY),
    _api("GET", "/events", Role.VIEWER, events.events, query=_EVENTS_QUERY, media_type="text/event-stream"),
    _api("GET", "/audit", Role.ADMIN, queries.audit, AuditTrail, query=_AUDIT_QUERY),
    _api("POST", "/halt", Role.OPERATOR, mutations.halt, cluster.HaltResponse, body=cluster.HaltBody),
    _api("POST", "/reverts/dismiss", Role.OPERATOR, mutations.dismiss, DismissalResponse, body=DismissalBody),
    _api("POST", "/repairs", Role.OPERATOR, mutations.declare_repaired, RepairResponse, body=RepairBody),
    _api("GET", "/reverts", Role.VIEWER, queries.reverts, RevertConfirmation, query=_REVERTS_QUERY),
    _api("POST", "/resume", Role.ADMIN, mutations.resume, cluster.ResumeResponse, body=cluster.ResumeBody),
    _api("POST", "/reload", Role.ADMIN, mutations.reload, cluster.ReloadResponse),
    _api("GET", "/proxies", Role.VIEWER, forward_to_node(queries.proxies), faults.Proxies, query=_NODE_QUERY),
    _api(
        "POST",
        "/proxies",
        Role.ADMIN,
        forward_to_node(mutations.add_proxy),
        faults.ProxyView,
        body=faults.ProxyBody,
        query=_NODE_QUERY,
    ),
    _api(
        "DELETE",
        "/proxies/{name}",
        Role.ADMIN,
        forward_to_node(mutations.remove_proxy),
        cluster.RemovalResponse,
        query=_NODE_QUERY,
    ),
    _api(
        "POST",
        "/temporary-proxies",
        Role.ADMIN,
        temporary_proxies.open_proxy,
        faults.ProxyView,
        body=TemporaryProxyBody,
    ),
    _api(
        "POST",
        "/temporary-proxies/{name}/upstream",
        Role.ADMIN,
        temporary_proxies.set_upstream,
        faults.ProxyView,
        body=UpstreamBody,
    ),
    _api("POST", "/proxy-owners/{id}/renew", Role.ADMIN, temporary_proxies.renew, OwnedProxies),
    _api("DELETE", "/proxy-owners/{id}", Role.ADMIN, temporary_proxies.release, cluster.RemovalResponse),
    _api(
        "GET",
        "/faults/active",
        Role.VIEWER,
        forward_to_node(queries.active_faults),
        faults.ObservedFaults,
        query=_NODE_QUERY,
    ),
    _api("GET", "/faults", Role.VIEWER, queries.faults, faults.FaultTypes),
    _api(
        "GET",
        "/analytics/anomalies",
        Role.VIEWER,
        forward_to_node(analytics.anomalies),
        analytics_types.Anomalies,
        query=_SINCE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/metrics",
        Role.VIEWER,
        forward_to_node(analytics.metrics),
        analytics_types.Metrics,
        query=_NODE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/series/{metric}",
        Role.VIEWER,
        forward_to_analyzing_node(analytics.series),
        analytics_types.SeriesResponse,
        query=_SERIES_QUERY,
    ),
    _api(
        "GET",
        "/analytics/trends/{metric}",
        Role.VIEWER,
        forward_to_analyzing_node(analytics.trend),
        analytics_types.TrendResponse,
        query=_TREND_QUERY,
    ),
    _api(
        "GET",
        "/analytics/forecasts/{metric}",
        Role.VIEWER,
        forward_to_analyzing_node(analytics.forecast),
        analytics_types.ForecastResponse,
        query=_HORIZON_QUERY,
    ),
    _api(
        "GET",
        "/analytics/decompositions/{metric}",
        Role.VIEWER,
        forward_to_analyzing_node(analytics.decomposition),
        analytics_types.DecompositionResponse,
        query=_DECOMPOSITION_QUERY,
    ),
    _api(
        "GET",
        "/analytics/objectives/{metric}",
        Role.VIEWER,
        forward_to_analyzing_node(analytics.objective_analysis),
        ObjectiveAnalysisResponse,
        query=_NODE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/objective-anomalies",
        Role.VIEWER,
        forward_to_node(analytics.objective_anomalies),
        analytics_types.Anomalies,
        query=_SINCE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/insights",
        Role.VIEWER,
        forward_to_node(analytics.insights),
        analytics_types.Insights,
        query=_NODE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/warnings",
        Role.VIEWER,
        forward_to_node(analytics.warnings),
        analytics_types.NodeWarnings,
        query=_NODE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/health",
        Role.VIEWER,
        forward_to_node(analytics.health),
        analytics_types.HealthResponse,
        query=_NODE_QUERY,
    ),
    _api(
        "GET",
        "/analytics/impact/{id}",
        Role.VIEWER,
        forward_to_node(analytics.impact),
        analytics_types.ImpactResponse,
        query=_NODE_QUERY,
    ),
    _api(
        "GET", "/analytics/report/{id}", Role.VIEWER, reports.task_record, query=_RECORD_QUERY, media_type=OCTET_STREAM
    ),
    _api("POST", "/join", Role.OPEN, mutations.join, cluster.JoinResponse, body=cluster.JoinBody),
    _api("POST", "/rejoin", Role.OPEN, autopilot.rejoin, RejoinResponse, body=RejoinBody),
    _api("GET", "/session", Role.OPEN, access.session, access_types.SessionView),
    _api("GET", "/tokens", Role.ADMIN, access.tokens, access_types.Tokens, query=_CONSISTENCY_QUERY),
    _api("POST", "/tokens", Role.ADMIN, access.create_token, access_types.IssuedToken, body=access_types.TokenBody),
    _api(
        "POST",
        "/tokens/certificate",
        Role.ADMIN,
        access.create_certificate,
        access_types.IssuedCertificate,
        body=access_types.CertificateBody,
    ),
    _api(
        "POST",
        "/tokens/join",
        Role.ADMIN,
        access.create_join_token,
        access_types.IssuedToken,
        body=access_types.JoinTokenBody,
    ),
    _api("DELETE", "/tokens/{id}", Role.ADMIN, access.revoke_token, access_types.RevokedToken),
    _api("GET", "/authority", Role.VIEWER, access.authority, access_types.Authorities, query=_CONSISTENCY_QUERY),
    _api("POST", "/authority/rotate", Role.ADMIN, access.rotate_authority, access_types.RotatedAuthority),
    _api("GET", "/backup", Role.ADMIN, backups.backup, query=_CONSISTENCY_QUERY, media_type=OCTET_STREAM),
    _api(
        "GET",
        "/prometheus/targets",
        Role.VIEWER,
        queries.prometheus_targets,
        list[cluster.TargetGroup],
        allows_metrics_scrapers=True,
    ),
    _api("GET", "/openapi.json", Role.VIEWER, _openapi),
    Route("GET", "/", Role.OPEN, console.index, media_type="text/html"),
    Route("GET", "/console/{file}", Role.OPEN, console.file, media_type=OCTET_STREAM),
    Route("GET", "/metrics", Role.VIEWER, queries.metrics, media_type="text/plain", allows_metrics_scrapers=True),
    Route(method="GET", path="/healthz", role=Role.OPEN, handler=queries.healthz, response_type=cluster.HealthCheck),
    Route(
        method="GET",
        path="/readyz",
        role=Role.OPEN,
        handler=queries.readyz,
        response_type=cluster.HealthCheck,
        query={"upgrading": "with `pass`, also return 200 while most voters have another protocol between peers"},
    ),
)
