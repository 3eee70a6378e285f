"""Tests that a one-shot fault happens under the lasting faults of its step, and never without them."""

import asyncio
from typing import Any

import pytest

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.runtime.injection import Injection, inject_in_order


class RecordingFault:
    """A fault that notes when it has become active. A lasting one takes longer for that."""

    def __init__(self, kind: str, active: list[str], *, fails: bool = False) -> None:
        self.type = kind
        self.kind = kind
        self._active = active
        self._fails = fails

    async def inject(self, *_: object) -> None:
        await asyncio.sleep(0 if self.kind == "oneShot" else 0.01)
        if self._fails:
            raise InjectionFailed("no rules")
        self._active.append(self.kind)


@pytest.mark.parametrize(("fails", "expected"), [(False, ["continuous", "oneShot"]), (True, [])])
async def test_a_one_shot_fault_waits_for_the_lasting_ones(fails: bool, expected: list[str]) -> None:
    active: list[str] = []
    faults: list[Any] = [RecordingFault("oneShot", active), RecordingFault("continuous", active, fails=fails)]
    injections = [Injection(index, fault, "target", Parameters(), "key", 0) for index, fault in enumerate(faults)]
    errors = await inject_in_order(injections, lease_end=0)
    assert active == expected
    assert [error is not None for error in errors] == [False, fails]
