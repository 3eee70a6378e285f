"""A new kind of trial needs one module and its name. The loop plans, runs, judges and confirms it like any other."""

import pytest

from raftchaos.scan.checks import recovery
from raftchaos.scan.procedures import kinds
from tests.support import example_procedures
from tests.support.scanned_services import BreakableService, Dependencies, Endpoint, engine_for, fingerprints


@pytest.mark.parametrize(
    ("has_procedure", "releases_lock", "expected"),
    [(True, False, {"recovery:a:never_recovered"}), (True, True, set()), (False, False, set())],
    ids=["weak", "repaired", "weak, but without the procedure"],
)
async def test_a_lock_that_stays_taken_when_the_client_hangs_up_is_found_by_the_example(
    dependencies: Dependencies,
    monkeypatch: pytest.MonkeyPatch,
    has_procedure: bool,
    releases_lock: bool,
    expected: set[str],
) -> None:
    service = BreakableService()

    async def cart() -> int:
        if service.is_broken:
            return 503
        service.is_broken = True  # It stands for a lock.
        try:
            has_succeeded = await dependencies.call("a")
        finally:
            service.is_broken = not releases_lock
        service.is_broken = False
        return 200 if has_succeeded else 503

    if has_procedure:
        monkeypatch.setattr(kinds, "__path__", [*kinds.__path__, *example_procedures.__path__])

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], service, checks=[recovery.CHECK]).run()

    assert fingerprints(result) == expected
