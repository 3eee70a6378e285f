"""Builds the records of the `service` probe for services whose behavior a test describes."""

from typing import Any

from raftchaos.probes.results.service_activity import (
    LinkActivity,
    LinkRole,
    MessageCount,
    ProcessEvent,
    RouteActivity,
    ServiceActivity,
    size_class,
)


def link(
    sent: tuple[int, ...] = (), received: tuple[int, ...] = (), *, in_handshake: bool = False, **changes: Any
) -> LinkActivity:
    """Return one second of a link with one message of each size. By default, it is an open link to the dependency."""
    messages = tuple(
        MessageCount(is_sent, size_class(size), first_half=1, in_handshake=in_handshake)
        for is_sent, sizes in ((True, sent), (False, received))
        for size in sizes
    )
    fields: dict[str, Any] = {"role": LinkRole.DEPENDENCY, "open_connections": 1, **changes}
    return LinkActivity(messages=messages, **fields)


def activity(*parts: LinkActivity | RouteActivity, processes: int = 1, **changes: Any) -> ServiceActivity:
    """Return one second of a service with these links and routes."""
    return ServiceActivity(
        processes=processes,
        lasting_processes=processes,
        routes=tuple(part for part in parts if isinstance(part, RouteActivity)),
        links=tuple(part for part in parts if isinstance(part, LinkActivity)),
        **changes,
    )


def page(route: str = "GET /cart", **changes: Any) -> RouteActivity:
    """Return one second of a route. By default, it has two good requests that call the dependency."""
    fields: dict[str, Any] = {"good": 2, "with_calls": 2, "total_ms": 20, "slowest_ms": 10, **changes}
    return RouteActivity(route, **fields)


def exited(status: int | None = 1, *, is_main: bool = True) -> tuple[ProcessEvent]:
    """Return the exit of a lasting process."""
    return (ProcessEvent("shop", is_main, age_ms=60_000, status=status),)


CALLS = link((40,), (60,))
SHOP = activity(page(), CALLS)
"""A healthy web service."""
FAILING_SHOP = activity(page(good=0, server_errors=2), link(open_connections=0, attempts=2))
WORKER = activity(link((30,), (200,)))
"""A healthy worker that asks for jobs."""
RECONNECTING = activity(link(open_connections=0, attempts=1))
