"""Further requests of the shop, whose transactions have a timeout although their statements have none."""

import asyncio
from typing import Final

from tests.support.simulated_shop.clients import CallFailed
from tests.support.simulated_shop.handlers import Request, handler

_TRANSACTION_SECONDS: Final = 2.0
"""This outlasts the time for which a race holds a call."""
_ORDER: Final = "INSERT INTO orders (name, state) VALUES (?, 'new') ON CONFLICT DO NOTHING"
_SHIPMENT_WITHOUT_ORDER: Final = "SELECT name FROM shipments EXCEPT SELECT name FROM orders"


async def _write_in_time(request: Request, statements: list[str], *, stops_at_timeout: bool) -> bool:
    """Run a transaction, and return whether it was committed. It is rolled back at the first reply that is too late."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _TRANSACTION_SECONDS
    is_open = True
    try:
        for statement in ["BEGIN", *statements]:
            await request.database.execute(statement.replace("?", f"'{request.name}'"), seconds=None)
            if is_open and loop.time() > deadline:
                await request.sql("ROLLBACK")
                is_open = False
            if not is_open and stops_at_timeout:
                break
        if is_open:
            await request.database.execute("COMMIT", seconds=None)
    except CallFailed:
        request.database.close()
        raise
    return is_open


@handler(_SHIPMENT_WITHOUT_ORDER)
async def overrun(request: Request) -> int:
    """Run the remaining statements of a transaction that has timed out."""
    statements = [_ORDER, "INSERT INTO shipments (name) VALUES (?)"]
    return 200 if await _write_in_time(request, statements, stops_at_timeout=request.is_repaired) else 503


@handler("SELECT name FROM responses WHERE path = '/ignore_timeout' AND status < 300 EXCEPT SELECT name FROM orders")
async def ignore_timeout(request: Request) -> int:
    """Report success although the transaction has timed out."""
    is_committed = await _write_in_time(request, [_ORDER], stops_at_timeout=True)
    return 503 if request.is_repaired and not is_committed else 200


@handler()
async def record_timeout(request: Request) -> int:
    """Store a ticket with another state if the transaction has timed out. Both versions are sound."""
    ticket = "INSERT INTO tickets (name, state) VALUES (?, '{}')"
    if await _write_in_time(
        request, ["INSERT INTO notes (name) VALUES (?)", ticket.format("noted")], stops_at_timeout=True
    ):
        return 200
    await request.sql(ticket.format("failed"))
    return 503
