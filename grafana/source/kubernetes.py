"""The Kubernetes dashboard: the operator and the progress of its experiments."""

from typing import Final

from grafana.source.panels import BAD_IF_ANY, GOOD_IF_ONE, Row, lines, number, table_panel
from grafana.source.queries import Query, growth, increase, or_none, quantile, rate, selector

NAME: Final = "raftchaos-kubernetes"
PURPOSE: Final = "Experiments applied to Kubernetes: whether the operator accepts them, and their progress."
VARIABLES: Final = ()

_EXPERIMENT_LEGEND: Final = "{{namespace}}/{{name}}"


def _per_experiment(metric: str) -> str:
    """Select one series per experiment, regardless of the number of operators."""
    return f"max by (namespace, name) ({selector(metric)})"


_NOW: Final = Row(
    "Are experiments taken, and how do they go?",
    (
        number(
            "Acting operators",
            "Is one of the operators the active leader?",
            Query(f"sum({selector('raftchaos_operator_leader')})"),
            thresholds=GOOD_IF_ONE,
            width=8,
        ),
        number(
            "Experiments under way",
            "How many experiments in Kubernetes have not ended?",
            Query(f"max({selector('raftchaos_operator_active_orchestrations')})"),
            width=8,
        ),
        number(
            "Failed tries",
            "How often did the operator fail and retry in the selected time range?",
            Query(f"sum({increase('raftchaos_operator_reconciliation_errors_total')})"),
            thresholds=BAD_IF_ANY,
            width=8,
        ),
        lines(
            "Progress",
            "What is the progress of each experiment?",
            Query(_per_experiment("raftchaos_operator_orchestration_progress"), _EXPERIMENT_LEGEND),
            unit="percentunit",
        ),
        table_panel(
            "Steps",
            "Which step is each experiment at, and how many have failed?",
            Query(_per_experiment("raftchaos_operator_orchestration_step"), instant=True, format="table"),
            Query(_per_experiment("raftchaos_operator_orchestration_failed_steps"), instant=True, format="table"),
            columns={"namespace": "namespace", "name": "name", "Value #A": "step", "Value #B": "failed"},
        ),
    ),
)

_WORK: Final = Row(
    "Does the operator keep up?",
    (
        lines(
            "Failed tries by error",
            "Do the errors come from the API server (kubernetes) or from the peers?",
            Query(
                or_none(
                    f"sum by (error_type) ({growth('raftchaos_operator_reconciliation_errors_total')}) > 0",
                    "error_type",
                ),
                "{{error_type}}",
            ),
            stacked=True,
            width=8,
        ),
        lines(
            "Tries and changes",
            "How many reconciliations and resource events does the operator handle?",
            Query(f"sum({rate('raftchaos_operator_reconciliations_total')})", "tries"),
            Query(f"sum by (event) ({rate('raftchaos_operator_crd_events_total')})", "{{event}}"),
            unit="ops",
            width=8,
        ),
        lines(
            "Duration of a try",
            "Are the API server and the peers fast?",
            Query(quantile(0.5, "raftchaos_operator_reconciliation_duration_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_operator_reconciliation_duration_seconds"), "p95"),
            unit="s",
            width=8,
        ),
    ),
    open=False,
)

ROWS: Final = (_NOW, _WORK)
