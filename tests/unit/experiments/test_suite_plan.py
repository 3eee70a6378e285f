"""Tests of the names by which users select events."""

import pytest

from raftchaos.experiments.suite_plan import CellEvent, find_event
from raftchaos.suites.report.labels import CUT_OFF_LABEL, EVENT_LABELS


@pytest.mark.parametrize("label", [*EVENT_LABELS.values(), CUT_OFF_LABEL])
def test_each_column_of_the_matrix_names_an_event(label: str) -> None:
    assert find_event(label) is (CellEvent.ONE_INSTANCE if label == CUT_OFF_LABEL else CellEvent(label))
