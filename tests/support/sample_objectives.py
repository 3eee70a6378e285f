"""Objectives for tests that run no query."""

from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource


def objective(name: str, *, query: str = "disk_used", below: float | None = 0.9) -> Objective:
    """Return an objective whose Prometheus does not exist."""
    source = PrometheusSource("http://127.0.0.1:1", query)
    return Objective(name=name, kind=ObjectiveKind.SATURATION, source=source, below=below)
