"""The advice for SQLite, in which only a transaction that begins with the write lock keeps two requests apart."""

from dataclasses import replace
from typing import Final

from raftchaos.scan.advice import python
from raftchaos.scan.advice.model import SQLITE, Advice
from raftchaos.scan.results.scan_result import Problem

# The other advice for these libraries does not work with SQLite, which ignores `FOR UPDATE`.
DJANGO: Final = replace(python.DJANGO, protocols=SQLITE)
SQLALCHEMY: Final = replace(python.SQLALCHEMY, protocols=SQLITE)

PYTHON_ADVICE: Final = (
    Advice(
        name="django-immediate",
        libraries=(DJANGO,),
        problems=(Problem.IMMEDIATE_TRANSACTION,),
        text="In Django 5.1 or later, set `transaction_mode` to `IMMEDIATE` in the database's `OPTIONS`. It applies "
        "to `ATOMIC_REQUESTS` and to each `transaction.atomic()`. `select_for_update()` does nothing in SQLite.",
        snippet="""
            DATABASES["default"]["ATOMIC_REQUESTS"] = True
            DATABASES["default"].setdefault("OPTIONS", {})["transaction_mode"] = "IMMEDIATE"
        """,
    ),
    Advice(
        name="sqlalchemy-immediate",
        libraries=(SQLALCHEMY,),
        problems=(Problem.IMMEDIATE_TRANSACTION,),
        text="In SQLAlchemy, send `BEGIN IMMEDIATE` from the engine's event `begin`. Every transaction then takes the "
        "write lock, so keep them short. `with_for_update()` does nothing in SQLite.",
        snippet="""
            from sqlalchemy import create_engine, event

            engine = create_engine(DATABASE_URL, connect_args={"isolation_level": None})

            @event.listens_for(engine, "begin")
            def begin_immediate(connection):
                connection.exec_driver_sql("BEGIN IMMEDIATE")
        """,
    ),
)
