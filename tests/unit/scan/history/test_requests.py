"""What the sends after a trial say about the state of the service."""

import pytest

from raftchaos.scan.history.requests import Recovery
from tests.support.scan_traces import bad


@pytest.mark.parametrize(
    ("recovery", "is_refused"),
    [
        pytest.param(Recovery(succeeds=False, last_failure=bad(403)), True, id="a used-up quota"),
        pytest.param(Recovery(succeeds=False, last_failure=bad(503)), False, id="a broken service"),
        pytest.param(Recovery(succeeds=False, last_failure=bad(403), exit_code=1), False, id="an exit"),
        pytest.param(Recovery(succeeds=True, last_failure=bad(403)), False, id="a success in the end"),
    ],
)
def test_only_a_running_service_that_keeps_blaming_the_client_refuses(recovery: Recovery, is_refused: bool) -> None:
    assert recovery.is_refused == is_refused
