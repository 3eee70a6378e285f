"""A service with one HTTP dependency, which starts quickly and has weaknesses that a scan finds.

    python account_service.py PORT DEPENDENCY_PORT

`/account` waits for the dependency without a timeout, and responds with 401 if it fails. `/health` uses no dependency.
`/profile` is sound: it has a timeout, and responds with 503. A POST to it only reads too.
"""

from __future__ import annotations

import http.client
import http.server
import json
import sys

PROFILE_TIMEOUT_SECONDS = 6
OPENAPI = {"openapi": "3.0.0", "paths": {"/account": {"get": {}, "post": {}}, "/missing": {"get": {}}}}
TEAM_PATHS = ("/teams", "/teams/{id}/members", "/teams/{team_id}/members/{name}", "/teams/{id}/logo", "/account")
BODIES = {
    "/health": {},
    "/openapi.json": OPENAPI,
    "/teams.json": {"openapi": "3.0.0", "paths": {path: {"get": {}} for path in TEAM_PATHS}},
    "/teams": [{"id": 7}],
    "/teams/7/members": [{"name": "ada"}],
    "/teams/7/members/ada": {},
}


def can_fetch_user(timeout: float | None) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", int(sys.argv[2]), timeout=timeout)
    try:
        connection.request("GET", "/users/1")
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()
    return response.status == 200


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status = 200 if self.path in BODIES else 404
        if self.path == "/account":
            status = 200 if can_fetch_user(timeout=None) else 401
        elif self.path == "/profile":
            status = 200 if can_fetch_user(PROFILE_TIMEOUT_SECONDS) else 503
        body = json.dumps(BODIES.get(self.path, {})).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        if self.path == "/profile":
            self.do_GET()
        else:
            self.send_error(501)


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128  # The isolation check sends many requests at once.


if __name__ == "__main__":
    Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
