"""A stand-in for the part of Stripe's API that dj-stripe reads for a product's webhooks. Its argument is a port."""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

_COMMON_FIELDS = {"created": 1_700_000_000, "livemode": False, "metadata": {}}


class _Handler(BaseHTTPRequestHandler):
    """Responds as if there were one account, which has a product with any ID."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        match self.path.partition("?")[0].split("/")[1:]:
            case ["v1", "account"] | ["v1", "accounts", _]:
                self._respond(
                    {"object": "account", "id": "acct_shop", "type": "standard", "settings": {"branding": {}}}
                )
            case ["v1", "products", product_id]:
                self._respond({"object": "product", "id": product_id, "type": "good", "name": "Tea", "active": True})
            case _:
                self.send_error(HTTPStatus.NOT_FOUND)

    def _respond(self, fields: dict[str, object]) -> None:
        body = json.dumps(_COMMON_FIELDS | fields).encode()
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), _Handler).serve_forever()
