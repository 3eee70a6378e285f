"""The requests of the shop. Each is `/HANDLER?name=NAME` with a new name, and works only on the rows with that name.

The docstring of a handler states its weakness, which `Request.is_repaired` removes. Its query selects the names whose
data is damaged, without any knowledge of the scan. A failure that a handler does not catch gives status 503.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from tests.support.simulated_shop.clients import CALL_TIMEOUT_SECONDS, CallFailed, Connection, Payments
from tests.support.simulated_shop.database import UNIQUE_VIOLATION

TABLES: Final = {
    "accounts": "name text UNIQUE, balance int",
    "entries": "name text, amount int",
    "members": "name text",
    "guests": "name text UNIQUE",
    "orders": "name text UNIQUE, state text",
    "shipments": "name text",
    "addresses": "name text",
    "notes": "name text",
    "attempts": "name text",
    "jobs": "name text",
    "newsletters": "name text, batch text UNIQUE",
    "tickets": "name text UNIQUE, state text, title text, tags text, version int",
    "bills": "name text, number int",
    # The shop does not use these two. They are the provider's own data, and what the shop's clients were told.
    "charges": "name text, idempotency_key text UNIQUE",
    "responses": "name text, path text, status int",
}
_CONFLICTS: Final = ("40001", "40P01")
_RETRY_PAUSE_SECONDS: Final = 0.8
_BATCH_SECONDS: Final = 0.1


@dataclass(frozen=True, kw_only=True)
class Request:
    """What a handler works with."""

    name: str
    is_repaired: bool
    database: Connection
    """A connection from the pool, to which it returns with the response."""
    payments: Payments
    push_job: Callable[[], Awaitable[None]]
    run_later: Callable[[Callable[[Connection], Awaitable[object]]], None]
    """Starts work in the background, with a connection of its own."""
    spawn: Callable[[Coroutine[Any, Any, int]], asyncio.Task[int]]
    """Starts a task that ends with the process."""
    flags: set[str]
    """The memory of the process, which a start empties."""

    async def sql(self, statement: str) -> int:
        """Run a statement with the name in place of `?`, and return its number of rows."""
        return (await self.database.execute(statement.replace("?", f"'{self.name}'"))).count

    def transaction_if_repaired(self) -> contextlib.AbstractAsyncContextManager[None]:
        return self.database.transaction() if self.is_repaired else contextlib.nullcontext()


Handler = Callable[[Request], Awaitable[int]]
HANDLERS: Final[dict[str, Handler]] = {}
DAMAGE_QUERIES: Final[dict[str, str]] = {}


def handler(damage: str = "SELECT 1 WHERE false") -> Callable[[Handler], Handler]:
    """Register a handler with the query for the names whose data it has damaged."""

    def register(function: Handler) -> Handler:
        assert function.__name__ not in HANDLERS, "each handler has a name of its own"
        HANDLERS[function.__name__] = function
        DAMAGE_QUERIES[function.__name__] = damage
        return function

    return register


def _twice(table: str) -> str:
    return f"SELECT name FROM {table} GROUP BY name HAVING count(*) > 1"


def _succeeded(handler: str) -> str:
    return f"SELECT name FROM responses WHERE path = '/{handler}' AND status < 300"


_WRONG_BALANCE: Final = (
    "SELECT name FROM accounts WHERE balance != (SELECT total(amount) FROM entries WHERE name = accounts.name)"
)
_HALF_ORDER: Final = (
    "SELECT name FROM (SELECT name FROM orders UNION ALL SELECT name FROM shipments) GROUP BY name HAVING count(*) != 2"
)
_INSERT_ACCOUNT: Final = "INSERT INTO accounts (name, balance) VALUES (?, 0) ON CONFLICT DO NOTHING"
_INSERT_ORDER: Final = "INSERT INTO orders (name, state) VALUES (?, 'new') ON CONFLICT DO NOTHING"
_INSERT_SHIPMENT: Final = "INSERT INTO shipments (name) VALUES (?)"


# ---- Sound in both versions


@handler()
async def open_order(request: Request) -> int:
    """Begin a flow."""
    await request.sql(_INSERT_ORDER)
    return 201


@handler()
async def members(request: Request) -> int:
    """Only read. This and `roster` are the only GETs."""
    await request.sql("SELECT name FROM members")
    return 200


@handler("SELECT name FROM guests")
async def start_shift(request: Request) -> int:
    """Take the only desk, whatever the name, so that a flow which does not reach `end_shift` blocks all later ones."""
    return 201 if await request.sql("INSERT INTO guests (name) VALUES ('clerk') ON CONFLICT DO NOTHING") else 409


@handler()
async def end_shift(request: Request) -> int:
    """Leave the desk, unless the circuit breaker of `quote` is open."""
    if "breaker open" in request.flags:
        return 503
    return 200 if await request.sql("DELETE FROM guests WHERE name = 'clerk'") else 409


@handler()
async def note(request: Request) -> int:
    """Log each attempt, and rightly add a row for each request."""
    await request.sql("INSERT INTO attempts (name) VALUES (?)")
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 201


@handler()
async def rewrite(request: Request) -> int:
    """Write in a way that does not show whether a repetition is harmless."""
    await request.sql("REPLACE INTO notes (name) VALUES (?)")
    return 200


@handler()
async def rewrite_again(request: Request) -> int:
    """Repeat such a write after a failure."""
    try:
        return await rewrite(request)
    except CallFailed:
        return await rewrite(request)


# ---- Races


@handler(_WRONG_BALANCE)
async def deposit(request: Request) -> int:
    """Lose an update of the balance."""
    await request.sql(_INSERT_ACCOUNT)
    lock = " FOR UPDATE" if request.is_repaired else ""
    async with request.database.transaction():
        balance = await request.database.execute(f"SELECT balance FROM accounts WHERE name = '{request.name}'{lock}")
        await request.sql(f"UPDATE accounts SET balance = {int(balance.value or 0) + 5} WHERE name = ?")
        await request.sql("INSERT INTO entries (name, amount) VALUES (?, 5)")
    return 200


@handler(f"{_twice('members')} UNION {_twice('guests')}")
async def join(request: Request) -> int:
    """Check for a name, and then insert it, without a unique constraint."""
    table = "guests" if request.is_repaired else "members"
    if await request.sql(f"SELECT name FROM {table} WHERE name = ?"):
        return 409
    try:
        await request.sql(f"INSERT INTO {table} (name) VALUES (?)")
    except CallFailed as error:
        if error.code == UNIQUE_VIOLATION:
            return 409
        raise
    return 201


@handler(_twice("shipments"))
async def dispatch(request: Request) -> int:
    """Ship an order twice, because its state may change after the check. It follows `open_order`."""
    condition = " AND state = 'new'" if request.is_repaired else ""
    async with request.database.transaction():
        if not await request.sql("SELECT name FROM orders WHERE name = ? AND state = 'new'"):
            return 409
        if not await request.sql(f"UPDATE orders SET state = 'shipped' WHERE name = ?{condition}"):
            return 409
        await request.sql(_INSERT_SHIPMENT)
    return 200


@handler(f"{_succeeded('use_voucher')} GROUP BY name HAVING count(*) > 1")
async def use_voucher(request: Request) -> int:
    """Succeed twice, which leaves the same row as one success. It follows `open_order`."""
    condition = " AND state = 'new'" if request.is_repaired else ""
    if not await request.sql("SELECT name FROM orders WHERE name = ? AND state = 'new'"):
        return 409
    return 200 if await request.sql(f"UPDATE orders SET state = 'used' WHERE name = ?{condition}") else 409


@handler(_twice("shipments"))
async def check_out(request: Request) -> int:
    """Save an address between two checks of the order, and then ship it twice. It follows `open_order`."""
    check = "SELECT name FROM orders WHERE name = ? AND state = 'new'" + (" FOR UPDATE" if request.is_repaired else "")
    async with request.transaction_if_repaired():
        for table in ("addresses", "shipments"):
            if not await request.sql(check):
                return 409
            await request.sql(f"INSERT INTO {table} (name) VALUES (?)")
        await request.sql("UPDATE orders SET state = 'shipped' WHERE name = ?")
    return 200


@handler(f"{_WRONG_BALANCE} UNION {_twice('members')}")
async def deposit_and_join(request: Request) -> int:
    """Have two independent races."""
    await deposit(request)
    await join(request)
    return 200


@handler(_WRONG_BALANCE)
async def top_up(request: Request) -> int:
    """Share the weakness of `deposit`."""
    return await deposit(request)


@handler("SELECT name FROM responses WHERE path = '/register' AND status = 503")
async def register(request: Request) -> int:
    """Answer the violation of a unique constraint like an outage."""
    for _ in range(2):
        try:
            if await request.sql("SELECT name FROM guests WHERE name = ?"):
                return 409
            await request.sql("INSERT INTO guests (name) VALUES (?)")
        except CallFailed as error:
            if not request.is_repaired or error.code != UNIQUE_VIOLATION:
                raise
        else:
            return 201
    return 503


@handler()
async def save(request: Request) -> int:
    """Have one race when it creates an account, like `register`, and another when it changes one, like `deposit`."""
    balance = await request.database.execute(f"SELECT balance FROM accounts WHERE name = '{request.name}'")
    if balance.value is None:
        await request.sql("INSERT INTO accounts (name, balance) VALUES (?, 0)")
    else:
        await request.sql(f"UPDATE accounts SET balance = {int(balance.value) + 5} WHERE name = ?")
    return 200


# ---- Retries by the client


@handler(f"{_succeeded('order')} EXCEPT SELECT name FROM shipments")
async def order(request: Request) -> int:
    """Skip the shipment in a retry, because the order has a commit of its own."""
    async with request.transaction_if_repaired():
        if await request.sql(_INSERT_ORDER):
            await request.sql(_INSERT_SHIPMENT)
    return 200


@handler(_twice("charges"))
async def pay(request: Request) -> int:
    """Charge again in a retry, without an idempotency key. It follows `open_order`."""
    await request.sql("UPDATE orders SET state = 'pending' WHERE name = ? AND state = 'new'")
    async with request.database.transaction():
        if not await request.sql("SELECT name FROM orders WHERE name = ? AND state = 'pending' FOR UPDATE"):
            return 409
        await request.payments.charge(request.name, idempotency_key=request.name if request.is_repaired else None)
        await request.sql("UPDATE orders SET state = 'paid' WHERE name = ?")
    return 200


@handler("SELECT name FROM orders WHERE state = 'new'")
async def export(request: Request) -> int:
    """Release a claim after any error, but not after a crash."""
    try:
        async with request.transaction_if_repaired():
            if await request.sql(_INSERT_ORDER):
                await request.sql("UPDATE orders SET state = 'exported' WHERE name = ?")
    except CallFailed:
        await request.sql("DELETE FROM orders WHERE name = ? AND state = 'new'")
        raise
    return 200 if await request.sql("SELECT name FROM orders WHERE name = ? AND state = 'exported'") else 409


@handler(_twice("entries"))
async def webhook(request: Request) -> int:
    """Ignore the ID of a delivery, which is the name."""
    async with request.database.transaction():
        if not request.is_repaired or await request.sql(_INSERT_ORDER):
            await request.sql("INSERT INTO entries (name, amount) VALUES (?, 5)")
    return 200


# ---- Retries by the service


@handler(_WRONG_BALANCE)
async def reward(request: Request) -> int:
    """Keep a change in memory when an aborted transaction is retried."""
    await request.sql(_INSERT_ACCOUNT)
    amount = 0
    for _ in range(2):
        try:
            async with request.database.transaction():
                amount = 5 if request.is_repaired else amount + 5
                await request.sql("INSERT INTO entries (name, amount) VALUES (?, 5)")
                await request.sql(f"UPDATE accounts SET balance = balance + {amount} WHERE name = ?")
        except CallFailed as error:
            if error.code not in _CONFLICTS:
                raise
        else:
            return 200
    return 503


@handler(_HALF_ORDER)
async def reconnect(request: Request) -> int:
    """Repeat a statement on a new connection, which is outside of its transaction."""
    async with request.database.transaction():
        if await request.sql(_INSERT_ORDER):
            try:
                await request.sql(_INSERT_SHIPMENT)
            except CallFailed:
                if request.is_repaired:
                    raise
                await request.sql(_INSERT_SHIPMENT)
    return 200


@handler(
    "SELECT name FROM charges GROUP BY name "
    "HAVING count(*) > (SELECT count(*) FROM responses WHERE name = charges.name)"
)
async def donate(request: Request) -> int:
    """Repeat a charge whose reply was lost, without an idempotency key."""
    key = request.name if request.is_repaired else None
    try:
        await request.payments.charge(request.name, idempotency_key=key)
    except CallFailed:
        await request.payments.charge(request.name, idempotency_key=key)
    return 200


@handler(_twice("charges"))
async def invoice(request: Request) -> int:
    """Accept a job that starts over after any error, and so repeats a charge that was acknowledged."""

    async def run_job(database: Connection) -> None:
        statement = _INSERT_ORDER.replace("?", f"'{request.name}'")
        for pause in (_BATCH_SECONDS, _RETRY_PAUSE_SECONDS):
            await asyncio.sleep(pause)
            try:
                await request.payments.charge(
                    request.name, idempotency_key=request.name if request.is_repaired else None
                )
            except CallFailed:
                return
            if await _try_after(0.0, statement, database):
                return

    request.run_later(run_job)
    return 202


@handler(
    "SELECT name FROM notes JOIN responses USING (name) GROUP BY name "
    "HAVING min(status) = 503 AND max(notes.id) > max(responses.id)"
)
async def comment(request: Request) -> int:
    """Report a failure, and then make another attempt in the background."""
    statement = f"INSERT INTO notes (name) VALUES ('{request.name}')"
    try:
        await request.database.execute(statement)
    except CallFailed:
        if not request.is_repaired:
            request.run_later(partial(_try_after, _BATCH_SECONDS, statement))
        raise
    return 201


@handler(_twice("shipments"))
async def ship(request: Request) -> int:
    """Check for a shipment, make two attempts at it, and a third one long after the response. It has no repair."""
    statement = f"INSERT INTO shipments (name) VALUES ('{request.name}')"
    if await request.sql("SELECT name FROM shipments WHERE name = ?"):
        return 409
    for pause in (0.0, _RETRY_PAUSE_SECONDS):
        if await _try_after(pause, statement, request.database):
            return 201
    request.run_later(partial(_try_after, _RETRY_PAUSE_SECONDS, statement))
    return 503


async def _try_after(seconds: float, statement: str, database: Connection) -> bool:
    await asyncio.sleep(seconds)
    with contextlib.suppress(CallFailed):
        await database.execute(statement)
        return True
    return False


# ---- Background work


@handler()
async def audit(request: Request) -> int:
    """Stop the worker of `enqueue` for good if a statement fails."""
    try:
        await request.sql("INSERT INTO attempts (name) VALUES (?)")
    except CallFailed:
        if not request.is_repaired:
            request.flags.add("worker stopped")
        raise
    return 201


@handler()
async def roster(request: Request) -> int:
    """Only read, but stop the worker of `enqueue` for good if a second attempt fails too."""
    for _ in range(2):
        with contextlib.suppress(CallFailed):
            await request.sql("SELECT name FROM members")
            return 200
    request.flags.add("worker stopped")
    return 503


@handler()
async def enqueue(request: Request) -> int:
    """Leave a write to a worker. This is sound in both versions."""
    if "worker stopped" not in request.flags:
        request.run_later(partial(_try_after, _BATCH_SECONDS, f"INSERT INTO notes (name) VALUES ('{request.name}')"))
    return 200


@handler()
async def endorse(request: Request) -> int:
    """Hand over a job only if the order was not yet approved. It follows `open_order`, and has no repair."""
    has_order = await request.sql("SELECT name FROM orders WHERE name = ?")
    if has_order and not await request.sql("SELECT name FROM addresses WHERE name = ?"):
        await request.push_job()
        await enqueue(request)
        await request.sql("INSERT INTO addresses (name) VALUES (?)")
    return 200


@handler()
async def remind(request: Request) -> int:
    """Rightly leave a call to the queue to the worker of `enqueue`. It follows `open_order`."""

    async def push_later(_: Connection) -> None:
        await asyncio.sleep(_BATCH_SECONDS)
        with contextlib.suppress(CallFailed):
            await request.push_job()

    if not await request.sql("SELECT name FROM orders WHERE name = ?"):
        return 404
    if "worker stopped" not in request.flags:
        request.run_later(push_later)
    return 200


@handler()
async def remind_again(request: Request) -> int:
    """Be a second step like `remind`."""
    return await remind(request)


# ---- Failed commits


@handler("SELECT name FROM charges EXCEPT SELECT name FROM orders")
async def buy(request: Request) -> int:
    """Charge before any record of the order is committed."""
    if request.is_repaired:
        await request.sql(_INSERT_ORDER)
    async with request.database.transaction():
        if not request.is_repaired:
            await request.sql(_INSERT_ORDER)
        await request.payments.charge(request.name, idempotency_key=request.name)
        await request.sql("UPDATE orders SET state = 'paid' WHERE name = ?")
    return 200


@handler(f"{_succeeded('reserve')} EXCEPT SELECT name FROM orders")
async def reserve(request: Request) -> int:
    """Report success although the commit has failed."""
    with contextlib.suppress(() if request.is_repaired else CallFailed):
        async with request.database.transaction():
            await request.sql(_INSERT_ORDER)
    return 200


@handler(f"{_succeeded('reserve_seat')} EXCEPT SELECT name FROM shipments")
async def reserve_seat(request: Request) -> int:
    """Report success although the whole transaction is lost. It follows `open_order`."""
    with contextlib.suppress(() if request.is_repaired else CallFailed):
        async with request.database.transaction():
            await request.sql(_INSERT_SHIPMENT)
    return 201


@handler(f"{_succeeded('save_later')} EXCEPT SELECT name FROM orders")
async def save_later(request: Request) -> int:
    """Rightly report success after a failed write, and make it in the background until it works."""
    statement = _INSERT_ORDER.replace("?", f"'{request.name}'")

    async def retry(database: Connection) -> None:
        while not await _try_after(_RETRY_PAUSE_SECONDS / 2, statement, database):
            pass

    if not await _try_after(0.0, statement, request.database):
        request.run_later(retry)
    return 201


@handler(f"{_succeeded('subscribe')} EXCEPT SELECT name FROM orders")
async def subscribe(request: Request) -> int:
    """Report every error, except that the database is down."""
    try:
        await request.database.execute(None)
    except CallFailed:
        return 503 if request.is_repaired else 200
    await request.sql(_INSERT_ORDER)
    return 200


@handler(f"{_succeeded('enroll')} EXCEPT SELECT name FROM orders")
async def enroll(request: Request) -> int:
    """Report every error, except that a lookup takes too long."""
    try:
        await request.sql("SELECT name FROM members WHERE name = ?")
    except CallFailed as error:
        return 200 if isinstance(error.__cause__, TimeoutError) and not request.is_repaired else 503
    await request.sql(_INSERT_ORDER)
    return 200


@handler(_HALF_ORDER)
async def hurry(request: Request) -> int:
    """Stop waiting for a statement, and return the connection to the pool within its transaction."""
    try:
        async with request.database.transaction():
            insert = request.spawn(request.sql(_INSERT_ORDER))
            if await asyncio.wait_for(asyncio.shield(insert), CALL_TIMEOUT_SECONDS / 3):
                await request.sql(_INSERT_SHIPMENT)
    except TimeoutError:
        insert.add_done_callback(lambda task: task.cancelled() or task.exception())  # Nobody else asks for its error.
        if request.is_repaired:
            insert.cancel()
            request.database.close()
        return 503
    return 200


@handler(f"{_succeeded('newsletter')} EXCEPT SELECT name FROM newsletters GROUP BY name HAVING count(*) = 3")
async def newsletter(request: Request) -> int:
    """Accept work, and give it up at its first error."""

    async def send_batches(database: Connection) -> None:
        for batch in range(3):
            values = f"('{request.name}', '{request.name}-{batch}')"
            statement = f"INSERT INTO newsletters (name, batch) VALUES {values} ON CONFLICT DO NOTHING"
            while not await _try_after(_BATCH_SECONDS, statement, database):
                if not request.is_repaired:
                    return

    request.run_later(send_batches)
    return 202


@handler(_WRONG_BALANCE)
async def withdraw(request: Request) -> int:
    """Commit two writes separately, which only the user knows to belong together."""
    await request.sql(_INSERT_ACCOUNT)
    async with request.transaction_if_repaired():
        await request.sql("INSERT INTO entries (name, amount) VALUES (?, -5)")
        await request.sql("UPDATE accounts SET balance = balance - 5 WHERE name = ?")
    return 200


# ---- Timeouts


@handler()
async def report(request: Request) -> int:
    """Leave one statement without a timeout."""
    await request.sql("SELECT name FROM members WHERE name = ?")
    await request.database.execute("SELECT name FROM entries", CALL_TIMEOUT_SECONDS if request.is_repaired else None)
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 201


@handler()
async def tally(request: Request) -> int:
    """Have no timeout in either version."""
    await request.database.execute("SELECT name FROM entries", None)
    return 200


@handler()
async def recount(request: Request) -> int:
    """Make the call of `tally`, with a timeout if repaired."""
    await request.database.execute("SELECT name FROM entries", CALL_TIMEOUT_SECONDS if request.is_repaired else None)
    return 200


# ---- State that the calls do not show, which matters if many trials share a run


@handler()
async def review(request: Request) -> int:
    """Stay locked after an error of the first read. Only the end of a later request needs the lock."""
    try:
        await request.sql("SELECT name FROM members WHERE name = ?")
    except CallFailed as error:
        if error.code is not None and not request.is_repaired:
            request.flags.add("locked")
        raise
    for table in ("accounts", "entries", "addresses"):
        await request.sql(f"SELECT name FROM {table} WHERE name = ?")
    async with request.database.transaction():
        await request.sql("INSERT INTO notes (name) VALUES (?)")
        if "locked" in request.flags:
            raise CallFailed
    return 201


@handler()
async def browse(request: Request) -> int:
    """Keep working after an error of the first read, but leave `review` locked."""
    try:
        await request.sql("SELECT name FROM guests WHERE name = ?")
    except CallFailed as error:
        if error.code is not None:
            request.flags.add("locked")
        raise
    for table in ("accounts", "entries", "addresses"):
        await request.sql(f"SELECT name FROM {table} WHERE name = ?")
    await request.sql("INSERT INTO attempts (name) VALUES (?)")
    return 201


@handler()
async def redeem(request: Request) -> int:
    """Rightly accept each name only once, even if its first request has failed."""
    if f"redeemed {request.name}" in request.flags:
        return 403
    request.flags.add(f"redeemed {request.name}")
    for table in ("accounts", "entries", "addresses"):
        await request.sql(f"SELECT name FROM {table} WHERE name = ?")
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 201


@handler(f"{_succeeded('collect')} EXCEPT SELECT name FROM shipments")
async def collect(request: Request) -> int:
    """Note a name in memory before its shipment is stored, and so skip that in a retry."""
    is_known = f"collected {request.name}" in request.flags
    request.flags.add(f"collected {request.name}")
    await request.sql("SELECT name FROM members WHERE name = ?")
    if not is_known:
        await request.sql(_INSERT_SHIPMENT)
    return 200


@handler()
async def quote(request: Request) -> int:
    """Rightly open a circuit breaker for a second after two failures in a row."""
    if "breaker open" in request.flags:
        return 503
    try:
        for table in ("accounts", "entries", "addresses"):
            await request.sql(f"SELECT name FROM {table} WHERE name = ?")
        await request.sql("INSERT INTO notes (name) VALUES (?)")
    except CallFailed:
        request.flags.add("breaker open" if "failed once" in request.flags else "failed once")
        if "breaker open" in request.flags:
            asyncio.get_running_loop().call_later(1.0, request.flags.difference_update, {"breaker open", "failed once"})
        raise
    request.flags.discard("failed once")
    return 201


@handler(_twice("members"))
async def join_with_note(request: Request) -> int:
    """Have the race of `join`, but do nothing unless the earlier step `note` has added exactly one row."""
    if await request.sql("SELECT name FROM notes WHERE name = ?") != 1:
        return 200
    return await join(request)


@handler()
async def draft(request: Request) -> int:
    """Leave the connection read-only after an error of the first read."""
    try:
        await request.sql("SELECT name FROM members WHERE name = ?")
    except CallFailed as error:
        if error.code is not None and not request.is_repaired:
            request.database.settings.add("read only")
        raise
    await request.sql("SELECT name FROM accounts WHERE name = ?")
    if "read only" in request.database.settings:
        return 503
    await request.sql("INSERT INTO notes (name) VALUES (?)")
    return 201


@handler(_twice("shipments"))
async def ship_notes(request: Request) -> int:
    """Have the race of `dispatch`, with a shipment for each row that the earlier step `note` has added."""
    lock = " FOR UPDATE" if request.is_repaired else ""
    async with request.database.transaction():
        if not await request.sql(f"SELECT name FROM orders WHERE name = ? AND state = 'new'{lock}"):
            return 409
        await request.sql("INSERT INTO shipments (name) SELECT name FROM notes WHERE name = ?")
        await request.sql("UPDATE orders SET state = 'shipped' WHERE name = ?")
    return 200
