"""The recording and alerting rules that the project ships for Prometheus."""

import yaml

from tests.support.paths import REPOSITORY_ROOT

RULES_DIRECTORY = REPOSITORY_ROOT / "deploy" / "prometheus" / "rules"


def prometheus_rules() -> list[dict[str, str]]:
    """Return the rules of all groups in all files."""
    files = [yaml.safe_load(file.read_text()) for file in sorted(RULES_DIRECTORY.iterdir())]
    return [rule for file in files for group in file["groups"] for rule in group["rules"]]
