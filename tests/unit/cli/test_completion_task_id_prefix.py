"""Tests that an unambiguous prefix of a task id stands for the task."""

from typing import cast

import pytest

from raftchaos.cli.completion import with_task_id
from raftchaos.client.api_client import Client
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.verdicts.results.tasks import Tasks as Page
from tests.support.api.task_views import task


class FakeTaskClient:
    """A client that knows some task ids and records which tasks were cancelled."""

    def __init__(self, *task_ids: str) -> None:
        self.task_ids = task_ids
        self.cancelled: list[str] = []

    async def tasks(self, limit: int) -> Page:
        return Page(tuple(task(id=task_id) for task_id in self.task_ids[:limit]), "")

    async def cancel(self, task: str) -> None:
        if task not in self.task_ids:
            raise NotFound(f"there is no task {task!r}")
        self.cancelled.append(task)


async def cancel(tasks: FakeTaskClient, prefix: str) -> list[str]:
    await with_task_id(cast(Client, tasks), prefix, tasks.cancel)
    return tasks.cancelled


async def test_an_exact_id_or_a_unique_prefix_selects_the_task() -> None:
    assert await cancel(FakeTaskClient("latency-1a", "latency-2b"), "latency-2") == ["latency-2b"]
    assert await cancel(FakeTaskClient("latency-1", "latency-1a"), "latency-1") == ["latency-1"]
    with pytest.raises(UsageError, match="2 task ids begin with"):
        await cancel(FakeTaskClient("latency-1a", "latency-2b"), "latency")


@pytest.mark.parametrize("prefix", ["", "other"])
async def test_an_empty_or_unknown_prefix_selects_no_task(prefix: str) -> None:
    """An empty prefix results from `task cancel "$TASK"` when the variable is not set."""
    tasks = FakeTaskClient("latency-1a")
    with pytest.raises(NotFound):
        await cancel(tasks, prefix)
    assert not tasks.cancelled
