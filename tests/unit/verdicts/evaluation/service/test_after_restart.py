"""Tests of what counts as work that a restart has brought back."""

from collections.abc import Collection

import pytest

from raftchaos.cluster.state.damage import StoppedWork
from raftchaos.probes.results.service_activity import LinkRole, size_class
from raftchaos.verdicts.evaluation.service.after_restart import has_work_returned
from raftchaos.verdicts.evaluation.service.records import Second
from tests.support.service_records import activity, link

JOBS = StoppedWork(LinkRole.DEPENDENCY, 0, True, size_class(700) - 1, size_class(700) + 1)


def seconds_with(jobs: Collection[int], handshakes: Collection[int] = ()) -> list[Second]:
    return [
        Second(
            1000 * number,
            activity(link((700,) if number in {*jobs, *handshakes} else (60,), in_handshake=number in handshakes)),
        )
        for number in range(1, 39)
    ]


@pytest.mark.parametrize(
    ("seconds", "has_returned"),
    [
        pytest.param(seconds_with(range(3, 39, 5)), True, id="a job every five seconds"),
        pytest.param(seconds_with((), handshakes=range(3, 39, 5)), True, id="a connection for each job"),
        pytest.param(seconds_with(range(1, 19)), False, id="warming a cache"),
        pytest.param(seconds_with(range(1, 12), handshakes=(25, 35)), False, id="a migration, and a growing pool"),
        pytest.param(seconds_with((2, 8, 30)), False, id="strays"),
    ],
)
def test_only_messages_that_go_on_after_the_start_are_work(seconds: list[Second], has_returned: bool) -> None:
    assert has_work_returned(JOBS, seconds, up_ms=0) == has_returned
