"""Write all generated files except the dashboards. `make pages` writes both."""

from pathlib import Path
from typing import Final

from docs.pages.advice import advice_page
from docs.pages.api import api_page
from docs.pages.checks import checks_page
from docs.pages.cli import cli_page
from docs.pages.experiments import experiments_page
from docs.pages.faults import faults_page
from docs.pages.helm_values import helm_values_schema
from docs.pages.metrics import metrics_page
from docs.pages.probes import probes_page
from docs.pages.python import python_page
from docs.pages.report_fields import report_fields_page
from docs.pages.resources import resources_page
from docs.pages.scan_json import scan_json_page
from docs.pages.statuses import statuses_page
from raftchaos.operator.crds import as_yaml, build_crds

ROOT: Final = Path(__file__).parents[2]


def generated() -> dict[str, str]:
    """Return the text of each generated file, by its path in the repository."""
    return {
        "docs/reference/advice.md": advice_page(),
        "docs/reference/api.md": api_page((ROOT / "docs/reference/api.md").read_text()),
        "docs/reference/checks.md": checks_page(),
        "docs/reference/cli.md": cli_page(),
        "docs/reference/experiments.md": experiments_page(),
        "docs/reference/faults.md": faults_page(),
        "docs/reference/metrics.md": metrics_page(),
        "docs/reference/probes.md": probes_page(),
        "docs/reference/report-fields.md": report_fields_page(),
        "docs/reference/python.md": python_page(),
        "docs/reference/resources.md": resources_page(),
        "docs/reference/scan-json.md": scan_json_page(),
        "docs/reference/statuses.md": statuses_page(),
        "deploy/helm/raftchaos/values.schema.json": helm_values_schema(),
        "deploy/kubernetes/crds/raftchaos.yaml": as_yaml(build_crds()),
    }


if __name__ == "__main__":
    for path, text in generated().items():
        (ROOT / path).write_text(text)
