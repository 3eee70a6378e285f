"""PyMySQL with a connection for each request."""

import pymysql
from serving import MYSQL_SETTINGS, TRANSFER, serve


# begin weak
def connect():
    return pymysql.connect(**MYSQL_SETTINGS)  # calls: connect, SET


# end weak


def transfer():
    with connect() as connection:
        for statement in TRANSFER:
            connection.cursor().execute(statement)  # calls: INSERT entries
        connection.commit()  # calls: COMMIT


serve(transfer)
