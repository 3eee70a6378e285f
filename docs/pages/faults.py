"""Generate docs/reference/faults.md, the catalog of faults."""

from __future__ import annotations

from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS, SCENARIO_SUMMARIES
from raftchaos.faults.runtime.capabilities import REQUIREMENTS
from raftchaos.faults.spec.catalog_text import render_catalog_page
from raftchaos.faults.spec.registry import FAULTS


def faults_page() -> str:
    """Return the text of the page."""
    scenarios = {name: SCENARIO_SUMMARIES.get(name, "") for name in BUILT_IN_SCENARIOS}
    return render_catalog_page(
        FAULTS.values(),
        lambda requirement: (REQUIREMENTS[requirement].meaning, REQUIREMENTS[requirement].remedy),
        scenarios,
    )
