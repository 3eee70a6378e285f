"""docs/faults.md: the catalogue of faults."""

from __future__ import annotations

from raftchaos.faults.runtime.capabilities import REQUIREMENTS
from raftchaos.model.builtin_scenarios import BUILT_IN_SCENARIOS, SCENARIO_SUMMARIES
from raftchaos.model.catalog_text import render_catalog_page
from raftchaos.model.faults.catalog import FAULTS


def faults_page() -> str:
    """The text of the page."""
    scenarios = {name: SCENARIO_SUMMARIES.get(name, "") for name in BUILT_IN_SCENARIOS}
    return render_catalog_page(
        FAULTS.values(), lambda need: (REQUIREMENTS[need].meaning, REQUIREMENTS[need].remedy), scenarios
    )
