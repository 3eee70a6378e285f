"""The beginning of a task's id stands for the task, if it says which one is meant."""

from __future__ import annotations

from typing import cast

import pytest

from raftchaos.cli.completion import with_task_id
from raftchaos.client import Client
from raftchaos.errors import NotFound, UsageError
from raftchaos.model.api.tasks import Tasks as Page
from tests.support.api.task_views import task


class Tasks:
    """What a peer knows of tasks, and which of them were cancelled."""

    def __init__(self, *known: str) -> None:
        self.known = known
        self.cancelled: list[str] = []

    async def tasks(self, limit: int) -> Page:
        return Page(tuple(task(id=one) for one in self.known[:limit]), "")

    async def cancel(self, task: str) -> None:
        if task not in self.known:
            raise NotFound(f"there is no task {task!r}")
        self.cancelled.append(task)


async def cancel(tasks: Tasks, said: str) -> list[str]:
    await with_task_id(cast(Client, tasks), said, tasks.cancel)
    return tasks.cancelled


async def test_the_only_task_that_begins_so_is_meant() -> None:
    assert await cancel(Tasks("latency-1a", "latency-2b"), "latency-2") == ["latency-2b"]
    assert await cancel(Tasks("latency-1", "latency-1a"), "latency-1") == ["latency-1"]
    with pytest.raises(UsageError, match="2 task ids begin with"):
        await cancel(Tasks("latency-1a", "latency-2b"), "latency")


@pytest.mark.parametrize("said", ["", "other"])
async def test_what_names_no_task_means_none(said: str) -> None:
    """Also nothing at all, as `task cancel "$TASK"` says it without the variable."""
    tasks = Tasks("latency-1a")
    with pytest.raises(NotFound):
        await cancel(tasks, said)
    assert not tasks.cancelled
