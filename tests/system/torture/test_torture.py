"""The torture test: five peers on five simulated machines must keep every guarantee under every disturbance.

RAFTCHAOS_TORTURE_MINUTES=10 runs it for longer, with a new seed each time. RAFTCHAOS_TORTURE_SEED=n repeats a run.
"""

import os
import secrets
import threading

import pytest

from raftchaos.common import limits
from tests.system.torture.checkers import check
from tests.system.torture.environment import PEERS, TortureEnvironment
from tests.system.torture.history import ABSENT, FINAL, PROCESSES, RULES, History
from tests.system.torture.nemesis import Nemesis
from tests.system.torture.schedule import SHORT_SEED, Schedule, draw
from tests.system.torture.traffic import close_all, watchers
from tests.system.torture.workload import clients

pytestmark = pytest.mark.timing

MINUTES = float(os.environ.get("RAFTCHAOS_TORTURE_MINUTES") or 0)
SEED = int(os.environ.get("RAFTCHAOS_TORTURE_SEED") or (secrets.randbelow(10**6) if MINUTES else SHORT_SEED))
SECONDS = MINUTES * 60 or 100.0


@pytest.mark.timeout(SECONDS + 600)
@pytest.mark.root
def test_every_guarantee_holds_under_torture(environment: TortureEnvironment) -> None:
    schedule = draw(SEED, SECONDS, range(1, PEERS + 1))
    print(f"\ntorture with {schedule}", flush=True)
    nemesis = Nemesis(schedule, environment.machines, environment.network, environment.history)
    problems: list[str] = []
    try:
        torture(environment, nemesis, schedule)
        environment.heal()
        final = with_forgotten(environment.settle(), environment.history)
        environment.history.injections = environment.injections()
        problems += check(environment.history, final)
        problems += environment.defects()
        problems += environment.stop()
    except BaseException as error:
        problems.append(f"{type(error).__name__}: {error}")
        raise
    finally:
        print("\n".join(nemesis.log))
        print(summary(environment.history), flush=True)
        if problems:
            report_failure(environment, schedule, nemesis, problems)
    assert not problems, f"seed {SEED}:\n" + "\n".join(problems[:40])


def torture(environment: TortureEnvironment, nemesis: Nemesis, schedule: Schedule) -> None:
    """Run the clients, the watchers and the nemesis together for the duration of the schedule."""
    watching = watchers(environment.machines, environment.history)
    working = clients(environment.machines, schedule.seed, environment.history)
    for worker in (*watching, *working):
        worker.start()
    try:
        nemesis.start()
        threading.Event().wait(schedule.seconds)
        nemesis.join()
    finally:
        nemesis.close()
        close_all([*working, *watching])
    if nemesis.errors:
        raise nemesis.errors[0]


def with_forgotten(final: dict[str, str], history: History) -> dict[str, str]:
    """Fill in the status that a client saw for tasks that the cluster has dropped from its limited history."""
    if len(final) <= limits.MAX_FINISHED_TASKS:
        return final
    observed_endings = {
        operation.task: operation.status for operation in history.operations if operation.status in FINAL
    }
    return {task: observed_endings.get(task, status) if status == ABSENT else status for task, status in final.items()}


def summary(history: History) -> str:
    """Return counts of what happened, because a run in which nothing happened proves nothing."""
    kinds: dict[str, int] = {}
    for operation in history.operations:
        key = f"{operation.kind} {operation.outcome}"
        kinds[key] = kinds.get(key, 0) + 1
    requests = [sample for sample in history.samples if sample.proxy not in (RULES, PROCESSES)]
    faults = [sample for sample in requests if sample.task]
    caught = sum(
        any(sample.node == span.node and span.begin - 0.5 < sample.end < span.begin for sample in faults)
        for span in history.cut
    )
    return (
        f"operations: {kinds}\n{len(requests)} requests through proxies, {len(faults)} met a fault; "
        f"{len(history.injections)} runs were injected; {len(history.sightings)} looks at peers; "
        f"of {len(history.cut)} times that a node was cut off, dead or frozen, {caught} were in the middle of a fault"
    )


def report_failure(environment: TortureEnvironment, schedule: Schedule, nemesis: Nemesis, problems: list[str]) -> None:
    """Keep all files, and print the most important parts."""
    environment.keep_files = True
    (environment.root / "nemesis.log").write_text(f"{schedule}\n\n" + "\n".join(nemesis.log) + "\n")
    (environment.root / "problems.txt").write_text("\n".join(problems) + "\n")
    environment.history.save(environment.root / "history.jsonl")
    print(f"seed {SEED}; the peers' logs and the history are kept in {environment.root}")
    print("\n".join(problems[:40]))
    print(environment.logs(), flush=True)
