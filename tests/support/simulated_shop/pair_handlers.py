"""Further requests of the shop, which are safe beside their own copies, but may race with another request."""

from tests.support.simulated_shop.handlers import Request, handler


async def _read(request: Request, query: str, *, locks: bool = False) -> str | None:
    """Return the only value of a query, with the name in place of `?`. If it `locks`, only the repaired shop does."""
    lock = " FOR UPDATE" if locks and request.is_repaired else ""
    return (await request.database.execute(query.replace("?", f"'{request.name}'") + lock)).value


@handler()
async def open_ticket(request: Request) -> int:
    """Begin a flow with a ticket, whose title is different in each run."""
    await request.sql("INSERT INTO tickets (name, state, title, tags, version) VALUES (?, 'pending', ?, '[]', 1)")
    return 201


# ---- A payment beside an approval


@handler("SELECT name FROM tickets WHERE state = 'unpaid' AND name IN (SELECT name FROM entries)")
async def approve(request: Request) -> int:
    """Leave a ticket unpaid if `pay_fee` runs after the read."""
    async with request.database.transaction():
        await _read(request, "SELECT state FROM tickets WHERE name = ?", locks=True)
        state = "complete" if await request.sql("SELECT name FROM entries WHERE name = ?") else "unpaid"
        await request.sql(f"UPDATE tickets SET state = '{state}' WHERE name = ?")
    return 200


@handler()
async def pay_fee(request: Request) -> int:
    """Book a fee, and complete the ticket if it is approved."""
    async with request.database.transaction():
        state = await _read(request, "SELECT state FROM tickets WHERE name = ?", locks=True)
        await request.sql("INSERT INTO entries (name, amount) VALUES (?, 5)")
        if state == "unpaid":
            await request.sql("UPDATE tickets SET state = 'complete' WHERE name = ?")
    return 200


@handler("SELECT name FROM tickets WHERE state = 'accepted' AND name IN (SELECT name FROM notes)")
async def accept(request: Request) -> int:
    """Undo a withdrawal that follows the check. The repair leaves no read after which this request could be held."""
    if request.is_repaired:
        return (
            200
            if await request.sql("UPDATE tickets SET state = 'accepted' WHERE name = ? AND state = 'pending'")
            else 409
        )
    if await _read(request, "SELECT state FROM tickets WHERE name = ?") != "pending":
        return 409
    await request.sql("UPDATE tickets SET state = 'accepted' WHERE name = ?")
    return 200


@handler()
async def retract(request: Request) -> int:
    """Withdraw a ticket in any state."""
    await _read(request, "SELECT state FROM tickets WHERE name = ?")
    await request.sql("UPDATE tickets SET state = 'withdrawn' WHERE name = ?")
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 200


# ---- Two requests that do the same work, the second only if it is still to be done


async def _finish_order(request: Request) -> bool:
    if await _read(request, "SELECT state FROM orders WHERE name = ?", locks=True) != "new":
        return False
    await request.payments.charge(request.name)
    await request.sql("UPDATE orders SET state = 'charged' WHERE name = ?")
    return True


@handler("SELECT name FROM charges GROUP BY name HAVING count(*) > 1")
async def settle(request: Request) -> int:
    """Charge an order although `archive` does so too."""
    async with request.database.transaction():
        return 200 if await _finish_order(request) else 409


@handler()
async def archive(request: Request) -> int:
    """Charge an order unless that has been done. In a clean run, it has."""
    async with request.database.transaction():
        await request.sql("INSERT INTO notes (name) VALUES (?)")
        await _finish_order(request)
    return 200


# ---- Edits of one row


@handler("SELECT name FROM tickets WHERE title = name AND name IN (SELECT name FROM responses WHERE path = '/retitle')")
async def retitle(request: Request) -> int:
    """Set a title that is different in each run."""
    await request.sql("UPDATE tickets SET title = 'new " + request.name + "' WHERE name = ?")
    return 200


@handler()
async def save_ticket(request: Request) -> int:
    """Write the title back together with the state, as some ORMs do."""
    async with request.database.transaction():
        title = await _read(request, "SELECT title FROM tickets WHERE name = ?", locks=True)
        await request.sql(f"UPDATE tickets SET state = 'open', title = '{title}' WHERE name = ?")
    return 200


async def _add_tag(request: Request, tag: str) -> int:
    async with request.database.transaction():
        tags = await _read(request, "SELECT tags FROM tickets WHERE name = ?", locks=True)
        if tags is None:
            return 404
        items = ",".join(filter(None, (tags[1:-1], f'"{tag} {request.name}"')))
        await request.sql(f"UPDATE tickets SET tags = '[{items}]' WHERE name = ?")
    return 200


@handler(
    "SELECT name FROM tickets WHERE json_array_length(tags) < "
    "(SELECT count(DISTINCT path) FROM responses WHERE name = tickets.name AND status = 200 AND path LIKE '/tag%')"
)
async def tag_red(request: Request) -> int:
    """Lose the tag of `tag_blue`. The list is different in each run."""
    return await _add_tag(request, "red")


@handler()
async def tag_blue(request: Request) -> int:
    """Add another tag."""
    return await _add_tag(request, "blue")


async def _edit_with_version(request: Request, assignment: str) -> int:
    version = await _read(request, "SELECT version FROM tickets WHERE name = ?")
    update = (
        f"UPDATE tickets SET {assignment}, version = {int(version or 0) + 1} WHERE name = ? AND version = {version}"
    )
    return 200 if await request.sql(update) else 409


@handler()
async def assign(request: Request) -> int:
    """Rightly refuse an edit if the row has changed since the read."""
    return await _edit_with_version(request, "title = 'assigned'")


@handler()
async def escalate(request: Request) -> int:
    """Do the same with another column."""
    return await _edit_with_version(request, "state = 'urgent'")


@handler()
async def touch_ticket(request: Request) -> int:
    """Report a success even if the ticket has just been deleted, which leaves the same data."""
    if not await request.sql("SELECT name FROM tickets WHERE name = ?"):
        return 404
    await request.sql("UPDATE tickets SET state = 'seen' WHERE name = ?")
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 200


@handler()
async def nudge(request: Request) -> int:
    """Add a note for only the first pending ticket that the process sees, as a write with a rate limit does."""
    if await _read(request, "SELECT state FROM tickets WHERE name = ?") == "pending" and "noted" not in request.flags:
        request.flags.add("noted")
        await request.sql("INSERT INTO notes (name) VALUES (?)")
    await request.sql("UPDATE tickets SET title = 'overdue' WHERE name = ?")
    return 200


@handler()
async def drop_ticket(request: Request) -> int:
    """End a flow."""
    return 200 if await request.sql("DELETE FROM tickets WHERE name = ?") else 404


# ---- Two users


@handler("SELECT name FROM bills WHERE number IN (SELECT number FROM bills GROUP BY number HAVING count(*) > 1)")
async def bill(request: Request) -> int:
    """Take the number that another user takes at the same time."""
    if request.is_repaired:
        await request.sql("INSERT INTO guests (name) VALUES ('accountant') ON CONFLICT DO NOTHING")
    async with request.database.transaction():
        if request.is_repaired:
            await request.sql("SELECT name FROM guests WHERE name = 'accountant' FOR UPDATE")
        highest = await _read(request, "SELECT coalesce(max(number), 0) FROM bills")
        await request.sql(f"INSERT INTO bills (name, number) VALUES (?, {int(highest or 0) + 1})")
    return 201


# ---- A flow with a fixed name


@handler()
async def take_desk(request: Request) -> int:
    """Take the only desk, whatever the name."""
    if await request.sql("SELECT name FROM guests WHERE name = 'desk'"):
        return 409
    return 201 if await request.sql("INSERT INTO guests (name) VALUES ('desk') ON CONFLICT DO NOTHING") else 409


@handler("SELECT name FROM guests")
async def free_desk(request: Request) -> int:
    """Succeed even if the desk is free, so that the opposite order leaves it taken."""
    await request.sql("DELETE FROM guests WHERE name = 'desk'")
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 200
