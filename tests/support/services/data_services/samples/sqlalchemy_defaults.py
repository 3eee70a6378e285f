"""SQLAlchemy with a small pool, on the driver that the first argument names."""

import sys

import sqlalchemy
from serving import TRANSFER, serve, sqlalchemy_url
from sqlalchemy.orm import Session

URL = sqlalchemy_url(sys.argv[1].removeprefix("sqlalchemy-"))

# begin weak
engine = sqlalchemy.create_engine(URL, pool_size=3)
# end weak


def transfer():
    with Session(engine) as session:
        for statement in TRANSFER:
            session.execute(sqlalchemy.text(statement))  # calls: BEGIN, INSERT entries
        session.commit()  # calls: COMMIT, ROLLBACK


serve(transfer)
