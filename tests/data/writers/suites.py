"""The scenario of the folder `with-suites`: suites, their runs, schedules, and a secret from the environment.

Tests start peers on this data at any later date. So no schedule is ever due, and an experiment that can still run names
no port. No suite that runs has `known`, because the peer would then store the services of the machine that it runs on.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until
from tests.support.processes.table_files import cell_document

_SECRET_NAME: Final = "MAINTENANCE_WORD"
_SECRET_VALUE: Final = "made-up-for-the-tests"
_NEVER_DUE: Final = {"at": "2999-01-04T03:00", "timeZone": "Europe/Berlin"}
_SUSPENDED: Final = {"cron": "0 3 * * MON", "timeZone": "Europe/Berlin", "suspend": True}
_VALIDATION_TIMEOUT_SECONDS: Final = 60
_RUN_TIMEOUT_SECONDS: Final = 300
_SECONDS_TO_PAUSE: Final = 10
"""The length of a step that must not end before it is paused."""
_PATHS: Final = (
    "freezes",
    "matrix",
    "objectives",
    "schedules/nightly",
    "schedules/with-secret",
    "suite-runs/first",
    "suite-runs/queued",
    "suite-runs/second",
    "suite-runs/unfinished",
    "suites/weekly",
    "suites/whole-system",
    "suites/with-secret",
)
_UNSTORED_FIELDS: Final = frozenset(
    {"index", "stale", "staleReason", "remainingSeconds", "ageMs", "isOutdated", "isResumable", "summary"}
)
"""The fields of responses that depend on the moment, and the summary, which a later release may word differently."""


def create_suites(cluster: Cluster, shop: Shop) -> dict[str, Any]:
    """Fill the state of a peer. Return the secret, and the API's responses by their paths."""
    peer = cluster["node-1"]
    _finish_runs(peer, shop)
    _save_plans(peer)
    _leave_runs_unfinished(peer)
    return {
        "secret": {"name": _SECRET_NAME, "value": _SECRET_VALUE},
        "responses": stored_responses(peer, _PATHS),
    }


def save_suite(peer: PeerProcess, name: str, **spec: Any) -> None:
    """Save a suite, in place of any that has its name."""
    _send(peer, "suites", _suite(name, **spec), mayReplace=True)


def finish_run(peer: PeerProcess, suite: str, run_id: str) -> None:
    """Start a run of a saved suite, and wait for its end."""
    peer.post(f"/api/v1/suites/{suite}/start", {"id": run_id})
    path = f"/api/v1/suite-runs/{run_id}"
    wait_until(lambda: peer.get(path)["status"] == "finished", _RUN_TIMEOUT_SECONDS, path, 0.5)


def stored_responses(peer: PeerProcess, paths: Iterable[str]) -> dict[str, Any]:
    """Return those parts of the API's responses that a later release must give too, by their paths."""
    return {path: _stored_part(peer.get(f"/api/v1/{path}")) for path in paths}


def _finish_runs(peer: PeerProcess, shop: Shop) -> None:
    """Run the suite "weekly" twice. The cell "cart" passes and then fails, and "mail" has an accepted failure."""
    accepted = cell_document(shop, "mail", fails=True)
    accepted["metadata"]["annotations"][ACCEPTED_ANNOTATION] = "No retries yet."
    refused = _experiment("search", 1)
    refused["spec"]["targetNodes"] = {"names": ["no-such-node"]}
    without_cell = orchestration("parallel", [outage("one", 1)], {"names": ["node-1"]})
    experiments_by_run = {
        "first": [cell_document(shop, "cart", seconds=1)],
        "second": [
            cell_document(shop, "cart", fails=True),
            cell_document(shop, "shop", seconds=1),
            accepted,
            refused,
            without_cell,
        ],
    }
    for run_id, experiments in experiments_by_run.items():
        save_suite(peer, "weekly", experiments=experiments, schedule=_SUSPENDED, windowSeconds=7200)
        finish_run(peer, "weekly", run_id)


def _save_plans(peer: PeerProcess) -> None:
    """Save two schedules, a suite that covers the system, a freeze, and the choices of a discovery of objectives."""
    nightly = _experiment("nightly", 1)
    nightly["spec"]["schedule"] = _SUSPENDED
    _send(peer, "schedules", nightly)
    with_secret = _experiment_with_secret("with-secret", 1)
    with_secret["spec"]["schedule"] = _NEVER_DUE
    _send(peer, "schedules", with_secret)

    known = [{"service": "shop"}, {"service": "shop", "dependency": "web"}]
    settings = {"description": "Every service.", "schedule": _NEVER_DUE, "allow": ["restartService"], "known": known}
    save_suite(peer, "whole-system", experiments=[_experiment("shop", 1)], **settings)

    from_ms = int(datetime(2999, 12, 20, tzinfo=UTC).timestamp()) * 1000
    peer.post("/api/v1/freezes", {"id": "sale", "fromMs": from_ms, "toMs": from_ms + 86_400_000, "reason": "a sale"})

    queue = {"name": "queue", "labels": ["name"], "used": "waiting", "capacity": "5"}
    catalog = {"resources": [queue], "limits": {"queue": 0.5}}
    peer.post("/api/v1/objectives", {"objectives": [], "group": "shop", "catalog": catalog})


def _leave_runs_unfinished(peer: PeerProcess) -> None:
    """Pause a run in the second of its three experiments, and let another run wait for it."""
    paused = _experiment_with_secret("paused", _SECONDS_TO_PAUSE)
    # The deadline has passed by the time that a test starts a peer, so new data behaves as it will in a year.
    paused["spec"]["safety"] = {"deadlineSeconds": 60}
    experiments = [_experiment_with_secret("before", 1), paused, _experiment("waiting", 1)]
    save_suite(peer, "with-secret", experiments=experiments)
    peer.post("/api/v1/suites/with-secret/start", {"id": "unfinished"})

    def second_task() -> str | None:
        progress = peer.get("/api/v1/suite-runs/unfinished")["progress"]
        return progress["task"] if progress["experiment"] == "paused" else None

    task = wait_until(second_task, _RUN_TIMEOUT_SECONDS, "the second experiment has its task")
    peer.post(f"/api/v1/tasks/{task}/pause")
    _send(peer, "suite-runs", _suite("unsaved", experiments=[_experiment("last", 1)]), id="queued")


def _experiment(service: str, seconds: float) -> dict[str, Any]:
    """Return the experiment of a cell, without a probe."""
    metadata = {"name": service, "annotations": CellPosition(service, "web", FaultKind.ERRORS).to_annotations()}
    return {**orchestration("parallel", [outage("errors", seconds)], {"names": ["node-1"]}), "metadata": metadata}


def _experiment_with_secret(service: str, seconds: float) -> dict[str, Any]:
    """Return such an experiment as a client sends it after reading a variable from its environment."""
    document = _experiment(service, seconds)
    document["spec"]["variables"] = {"word": {"fromEnvironment": _SECRET_NAME, "value": _SECRET_VALUE}}
    document["spec"]["steps"][0]["parameters"]["body"] = "Say {{ word }}."
    return document


def _suite(name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": name}, "spec": spec}


def _send(peer: PeerProcess, path: str, document: dict[str, Any], **fields: Any) -> None:
    peer.post(f"/api/v1/{path}", {"document": document, **fields}, timeout=_VALIDATION_TIMEOUT_SECONDS)


def _stored_part(value: Any) -> Any:
    """Return a response without `_UNSTORED_FIELDS`, at any depth. Counts change with age, except a finished run's."""
    if isinstance(value, dict):
        omitted = _UNSTORED_FIELDS if value.get("endedMs") else {*_UNSTORED_FIELDS, "counts"}
        return {key: _stored_part(item) for key, item in value.items() if key not in omitted}
    if isinstance(value, list):
        return list(map(_stored_part, value))
    return value
