"""A transaction of DBOS that is called from plain code, and committed again after a lost reply."""

from dbos import DBOS, SQLAlchemyDatasource
from serving import TRANSFER, serve, sqlalchemy_url
from sqlalchemy import text

DBOS(config={"name": "shop", "system_database_url": "sqlite:///dbos.sqlite"})
datasource = SQLAlchemyDatasource.create(sqlalchemy_url("psycopg"))


@datasource.transaction
def add_entries():
    for statement in TRANSFER:
        datasource.sql_session().execute(text(statement))  # calls: BEGIN, INSERT entries


# begin weak
def transfer():
    add_entries()  # calls: COMMIT


# end weak

DBOS.launch()
try:
    serve(transfer)
finally:
    DBOS.destroy()
