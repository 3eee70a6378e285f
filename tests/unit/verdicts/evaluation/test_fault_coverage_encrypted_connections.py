"""Tests that a verdict learns from a proxy's engine which connections a fault could not read."""

import pytest

from raftchaos.experiments.reasons.execution import TargetPartlyMissed
from raftchaos.proxy.results.coverage import Miss, MissCause
from raftchaos.verdicts.evaluation.fault_coverage import shortfall
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, STARTUP_MESSAGE, postgresql_message
from tests.support.proxy.engine_driver import EngineDriver, fault

SSL_REQUEST = b"\0\0\0\x08\x04\xd2\x16\x2f"


@pytest.mark.parametrize("fault_first", [True, False])
def test_an_encrypted_connection_is_reported_as_a_shortfall(fault_first: bool) -> None:
    """This holds whether the fault starts before the connection or after it."""
    postgresql_fault = fault("postgresql_error", error="disk_full")
    redis_fault = fault("redis_error")
    encrypted = EngineDriver([postgresql_fault, redis_fault] * fault_first)
    plain = EngineDriver([postgresql_fault])
    encrypted.client(SSL_REQUEST)
    encrypted.service(b"S")
    encrypted.set_faults(postgresql_fault, redis_fault)
    plain.client(STARTUP_MESSAGE)
    plain.service(READY_FOR_QUERY)
    plain.client(postgresql_message(b"Q", b"delete from orders\0"))
    effect = postgresql_fault.effect.report()
    assert effect["affected"] == 1
    assert shortfall("postgresql_error", effect) == TargetPartlyMissed((Miss(MissCause.TLS, 1),))
    assert not shortfall("redis_error", redis_fault.effect.report())
