"""The shop. Its arguments are its port, that of PostgreSQL, and optionally `repaired`.

Unless it is repaired, a checkout ignores a failure to store its order, and a newsletter gives up at its first error.
"""

from __future__ import annotations

import json
import random
import string
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

SCHEMA = """
CREATE TABLE carts (code text PRIMARY KEY, is_open boolean DEFAULT true);
CREATE TABLE orders (cart text, note text);
CREATE TABLE products AS SELECT 'tea' AS name;
CREATE TABLE shifts (clerk text PRIMARY KEY);
CREATE TABLE newsletters (number integer, batch integer, PRIMARY KEY (number, batch));
"""
_PAGE = b"""<!doctype html><title>Shop</title><img src="/a.png"><img src="/b.png"><button>Buy</button><p id="result">
<script>
const post = (path, body) => fetch(path, {method: 'POST', body: JSON.stringify(body)});
const loaded = Promise.all([fetch('/products'), fetch('/opening-hours')]);
document.querySelector('button').onclick = async () => {
  await loaded;
  const {code} = await (await post('/carts', {})).json();
  const response = await post(`/carts/${code}/checkout`, {note: crypto.randomUUID()});
  document.querySelector('#result').textContent = response.ok ? 'Thank you' : 'Sorry';
};
</script></html>"""
_BATCH_SECONDS = 0.1
"""A batch takes longer than the scan watches an ordinary request after its response."""
_RETRY_SECONDS = 0.2
_MAX_ATTEMPTS = 50


def query(statement: str, *values: object) -> psycopg.Cursor:
    with psycopg.connect(
        host="127.0.0.1", port=sys.argv[2], user="shop", dbname="postgres", autocommit=True
    ) as database:
        return database.execute(statement, values)


def check_out(code: str, note: str) -> int:
    if not query("UPDATE carts SET is_open = false WHERE code = %s AND is_open", code).rowcount:
        return 409
    try:
        query("INSERT INTO orders VALUES (%s, %s)", code, note)
    except psycopg.Error:
        if "repaired" in sys.argv:
            raise
    return 200


def send_newsletter(number: int) -> None:
    for batch in range(3):
        time.sleep(_BATCH_SECONDS)
        for _ in range(_MAX_ATTEMPTS):
            try:
                query("SELECT name FROM products")
                query("INSERT INTO newsletters VALUES (%s, %s) ON CONFLICT DO NOTHING", number, batch)
                break
            except psycopg.Error:
                if "repaired" not in sys.argv:
                    return
                time.sleep(_RETRY_SECONDS)


def handle(method: str, path: str, body: dict[str, str]) -> tuple[int, object]:
    match method, path.split("/")[1:]:
        case "GET", ["products"]:
            return 200, query("SELECT name FROM products").fetchall()
        case "GET", ["opening-hours"]:
            return 200, query("SELECT count(*) >= 0 FROM shifts").fetchall()
        case "POST", ["carts"]:
            code = "".join(random.choices(string.ascii_lowercase, k=10))  # It looks like a word.
            query("INSERT INTO carts VALUES (%s)", code)
            return 201, {"code": code}
        case "POST", ["carts", code, "checkout"]:
            return check_out(code, body["note"]), {}
        case "POST", ["shift", "start"]:
            return 201 if query("INSERT INTO shifts VALUES ('ann') ON CONFLICT DO NOTHING").rowcount else 409, {}
        case "POST", ["shift", "end"]:
            return 200 if query("DELETE FROM shifts WHERE clerk = 'ann'").rowcount else 409, {}
        case "POST", ["newsletters"]:
            threading.Thread(target=send_newsletter, args=[random.getrandbits(31)]).start()
            return 202, {}
    return 404, {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        try:
            status, data = handle(self.command, self.path, body)
        except psycopg.Error:
            status, data = 503, {}
        is_page = self.path == "/"
        content = _PAGE if is_page else json.dumps(data).encode()
        self.send_response(200 if is_page else status)
        self.send_header("Content-Type", "text/html" if is_page else "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = respond
    do_POST = respond


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
