"""The samples in which two different requests race. Each is repaired in the way that its finding advises."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import psycopg
import pymongo
import pymysql
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.model import check_names
from tests.support.services.data_services.catalog import MONGODB, MYSQL, SMTP, DataService, Workload
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL
from tests.support.services.sample_shops.payments import payments_api


@dataclass
class Providers:
    """What has left a sample, by cart."""

    charges: Counter[bytes] = field(default_factory=Counter)
    mails: Counter[str] = field(default_factory=Counter)

    async def handle_DATA(self, server: object, session: object, envelope: Envelope) -> str:
        self.mails.update(envelope.rcpt_tos)
        return "250 queued"

    def clear(self) -> None:
        self.charges.clear()
        self.mails.clear()


@contextlib.contextmanager
def recording_providers(ports: dict[str, int]) -> Iterator[Providers]:
    """Run a payments API and a mail server that count what they get, and enter them in `ports`."""
    providers = Providers()
    with payments_api() as payments:
        payments.on_post = lambda body: providers.charges.update([body])
        ports |= {PAYMENTS: payments.server_port, SMTP: free_port()}
        mail_server = Controller(providers, hostname="127.0.0.1", port=ports[SMTP])
        mail_server.start()
        try:
            yield providers
        finally:
            mail_server.stop()


@dataclass(frozen=True, kw_only=True)
class Pipeline:
    """An aggregation in MongoDB."""

    collection: str
    stages: list[dict[str, Any]]


@dataclass(frozen=True, kw_only=True)
class PairSample:
    """Some steps of a program in `samples`, which empties its database when it starts."""

    name: str
    file: str
    protocol: CallProtocol
    paths: tuple[str, ...]
    harm: str
    """A part of the finding's title or text."""
    fix: str
    """The part of the finding's fix that the repaired version follows."""
    library_advice: str | None = None
    damage: str | Pipeline | None
    """A query for damaged data. Without one, the damage is a second charge and a second mail."""
    races_after_repair: bool = True
    """Whether the repaired version still has a read that could be stale. Otherwise, its scan has nothing to test."""

    @property
    def service(self) -> DataService:
        return DataService(
            self.name,
            "race_condition",
            self.file,
            only_check=check_names.RACE_CONDITION_PAIR,
            workload=Workload.CART_FLOW,
            protocol=self.protocol,
            paths=self.paths,
        )

    def has_damage(self, ports: Mapping[str, int], providers: Providers) -> bool:
        """Ask the servers themselves whether the latest scan has done the damage."""
        if self.damage is None:
            most_charges, most_mails = max(providers.charges.values()), max(providers.mails.values())
            assert most_charges == most_mails
            return most_charges > 1
        if isinstance(self.damage, Pipeline):
            with pymongo.MongoClient("127.0.0.1", ports[MONGODB], directConnection=True) as client:
                return any(client.shop[self.damage.collection].aggregate(self.damage.stages))
        if self.protocol is CallProtocol.MYSQL:
            with pymysql.connect(host="127.0.0.1", port=ports[MYSQL], user="root", database="shop") as connection:
                return bool(connection.cursor().execute(self.damage))
        with psycopg.connect(host="127.0.0.1", port=ports[POSTGRESQL], user="shop", dbname="postgres") as database:
            return bool(database.execute(self.damage).rowcount)


def _repeated(table: str, column: str) -> str:
    return f"SELECT 1 FROM {table} GROUP BY {column} HAVING count(*) > 1"


def _repeated_in(collection: str, key: str, *first_stages: dict[str, Any]) -> Pipeline:
    group = {"$group": {"_id": f"${key}", "count": {"$sum": 1}}}
    return Pipeline(collection=collection, stages=[*first_stages, group, {"$match": {"count": {"$gt": 1}}}])


_DJANGO = "django_pairs.py"
_SQLALCHEMY = "sqlalchemy_pairs.py"
_MONGOOSE = "mongoose_pairs.js"
PAIR_SAMPLES = (
    PairSample(
        name="pair-postgresql-state",
        file=_DJANGO,
        protocol=CallProtocol.POSTGRESQL,
        paths=("/approve", "/pay"),
        harm="leave a wrong shop_cart.state",
        fix="Let both requests lock the row",
        library_advice="django-row-lock",
        damage="SELECT 1 FROM shop_cart JOIN shop_payment ON cart_id = shop_cart.id WHERE state = 'unpaid'",
    ),
    PairSample(
        name="pair-postgresql-missing-row",
        file=_DJANGO,
        protocol=CallProtocol.POSTGRESQL,
        paths=("/redeem", "/subscribe"),
        harm="duplicate rows in shop_discount",
        fix="let a unique constraint reject the second",
        library_advice="django-row-lock",
        damage=_repeated("shop_discount", "cart_id"),
    ),
    PairSample(
        name="pair-postgresql-number",
        file=_DJANGO,
        protocol=CallProtocol.POSTGRESQL,
        paths=("/bill",),
        harm="get the same shop_invoice.number",
        fix="as a sequence does",
        damage=_repeated("shop_invoice", "number"),
        races_after_repair=False,
    ),
    PairSample(
        name="pair-mysql-deadlock",
        file=_DJANGO,
        protocol=CallProtocol.MYSQL,
        paths=("/order", "/pack", "/confirm"),
        harm="cause status 500",
        fix="run that again from its first read",
        damage="SELECT 1 FROM shop_cart JOIN shop_parcel USING (id) "
        "WHERE (shop_cart.state = 'open') <> (shop_parcel.state = 'new')",
    ),
    PairSample(
        name="pair-mysql-providers",
        file=_SQLALCHEMY,
        protocol=CallProtocol.MYSQL,
        paths=("/pay", "/close"),
        harm="(POST /charges) instead of 1; 2 mails",
        fix="Let both requests lock the row",
        library_advice="sqlalchemy-row-lock",
        damage=None,
    ),
    PairSample(
        name="pair-mysql-missing-row",
        file=_SQLALCHEMY,
        protocol=CallProtocol.MYSQL,
        paths=("/redeem", "/subscribe"),
        harm="duplicate rows in discounts",
        fix="lock its parent",
        library_advice="sqlalchemy-row-lock",
        damage=_repeated("discounts", "cart_id"),
    ),
    PairSample(
        name="pair-mysql-number",
        file=_SQLALCHEMY,
        protocol=CallProtocol.MYSQL,
        paths=("/bill",),
        harm="get the same invoices.number",
        fix="Take the lock before the transaction's first plain read",
        damage=_repeated("invoices", "number"),
    ),
    PairSample(
        name="pair-mysql-count",
        file=_SQLALCHEMY,
        protocol=CallProtocol.MYSQL,
        paths=("/buy",),
        harm="lose an update of products.sold",
        fix="Let the database compute the new value",
        library_advice="sqlalchemy-atomic-update",
        damage="SELECT 1 FROM products WHERE sold < (SELECT count(*) FROM carts WHERE state = 'bought')",
    ),
    PairSample(
        name="pair-mongodb-item",
        file=_MONGOOSE,
        protocol=CallProtocol.MONGODB,
        paths=("/book", "/pen"),
        harm="lose an update of carts.items",
        fix="`$push`",
        damage=Pipeline(collection="carts", stages=[{"$match": {"__v": 2, "items": {"$size": 1}}}]),
    ),
    PairSample(
        name="pair-mongodb-state",
        file=_MONGOOSE,
        protocol=CallProtocol.MONGODB,
        paths=("/ship", "/close"),
        harm="leave a wrong carts.delivery.state",
        fix="into the filter of their first write",
        damage=_repeated_in("parcels", "cartId", {"$unionWith": "refunds"}),
    ),
    PairSample(
        name="pair-mongodb-missing-document",
        file=_MONGOOSE,
        protocol=CallProtocol.MONGODB,
        paths=("/redeem", "/subscribe"),
        harm="duplicate rows in discounts",
        fix="let a unique index reject the second",
        damage=_repeated_in("discounts", "cartId"),
    ),
    PairSample(
        name="pair-mongodb-number",
        file=_MONGOOSE,
        protocol=CallProtocol.MONGODB,
        paths=("/bill",),
        harm="get the same invoices.number",
        fix="Take the number from a counter",
        damage=_repeated_in("invoices", "number"),
        races_after_repair=False,
    ),
    PairSample(
        name="pair-mongodb-count",
        file=_MONGOOSE,
        protocol=CallProtocol.MONGODB,
        paths=("/buy",),
        harm="lose an update of counters.value",
        fix="`$inc`",
        library_advice="mongoose-atomic-update",
        damage=Pipeline(
            collection="counters",
            stages=[
                {"$lookup": {"from": "parcels", "pipeline": [], "as": "parcels"}},
                {"$match": {"$expr": {"$lt": ["$value", {"$size": "$parcels"}]}}},
            ],
        ),
    ),
)
