"""The fixtures that every unit test needs as soon as it uses the cluster's half of raftchaos."""

from collections.abc import Iterator

import pytest

from raftchaos.experiments.validation import validator_pool
from raftchaos.faults.journal import plan
from tests.support.waiting import BLOCKING_TIMEOUT_SECONDS


@pytest.fixture(scope="session", autouse=True)
def stop_validators() -> Iterator[None]:
    """After the last test, stop the processes that validate documents, which otherwise end only with their parent."""
    yield
    while validator_pool._idle_workers:
        validator_pool._idle_workers.pop().close()
    if validator_pool._fork_server is not None:
        process, control_socket = validator_pool._fork_server
        validator_pool._fork_server = None
        control_socket.close()
        process.wait(timeout=60)


@pytest.fixture(autouse=True)
def long_fault_timeouts() -> Iterator[None]:
    """Let undo steps and lookups wait for a slow process or thread. A test of one of these timeouts sets it again."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(plan, "STEP_TIMEOUT_SECONDS", BLOCKING_TIMEOUT_SECONDS)
        patch.setattr("raftchaos.faults.selection.host_resolver.HOST_LOOKUP_TIMEOUT", BLOCKING_TIMEOUT_SECONDS)
        yield
