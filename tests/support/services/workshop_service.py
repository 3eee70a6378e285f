"""The bookings of a workshop, on PostgreSQL and SMTP. After each error, the operators get an alert by mail.

    python workshop_service.py PORT DATABASE_PORT SMTP_PORT VARIANT

`POST /bookings?ADDRESS` returns the ID of a booking, and `POST /bookings/ID/confirm` sends a mail to its address. The
variant `sound` may skip a seat number. The variant `weak` counts taken seats in the same way, and sends its mail before
the commit.
"""

from __future__ import annotations

import contextlib
import smtplib
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

SCHEMA = """
    CREATE TABLE workshops (last_seat int, taken_seats int);
    INSERT INTO workshops VALUES (0, 0);
    CREATE TABLE bookings (id serial PRIMARY KEY, address text UNIQUE, seat int, is_confirmed bool DEFAULT false);
"""
OPERATORS = "operators@example.org"
IS_SOUND = "sound" in sys.argv


def send_mail(recipient: str, text: str) -> None:
    with smtplib.SMTP("127.0.0.1", int(sys.argv[3]), local_hostname="workshop", timeout=2) as server:
        server.sendmail("workshop@example.org", recipient, text)


def book(database: psycopg.Connection, address: str) -> tuple[int, str]:
    if database.execute("SELECT 1 FROM bookings WHERE address = %s", [address]).rowcount:
        return 409, ""
    seat = None
    if IS_SOUND:
        ((seat,),) = database.execute("UPDATE workshops SET last_seat = last_seat + 1 RETURNING last_seat")
    else:
        database.execute("UPDATE workshops SET taken_seats = taken_seats + 1 RETURNING taken_seats")
    insert = "INSERT INTO bookings (address, seat) VALUES (%s, %s) RETURNING id"
    try:
        ((booking,),) = database.execute(insert, [address, seat])
    except psycopg.errors.UniqueViolation:
        return 409, ""
    return 201, str(booking)


def confirm(database: psycopg.Connection, booking: str) -> tuple[int, str]:
    update = "UPDATE bookings SET is_confirmed = true WHERE id = %s AND NOT is_confirmed RETURNING address"
    with database.transaction():
        row = database.execute(update, [booking]).fetchone()
        if row and not IS_SOUND:
            send_mail(row[0], "Your seat is confirmed.")
    if row and IS_SOUND:
        with contextlib.suppress(OSError):  # The page shows the confirmation too.
            send_mail(row[0], "Your seat is confirmed.")
    return 200, f"Confirmed. Write to {OPERATORS} if you have questions."


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, address = self.path.partition("?")
        try:
            with psycopg.connect(f"host=127.0.0.1 port={sys.argv[2]} user=shop dbname=postgres") as database:
                database.autocommit = True
                status, text = book(database, address) if address else confirm(database, path.split("/")[2])
        except (psycopg.Error, OSError):
            status, text = 503, ""
            with contextlib.suppress(OSError):
                send_mail(OPERATORS, "A request has failed.")
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
