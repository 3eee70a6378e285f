"""Send a message to a room of Synapse and react to it. Then store a filter, and give the room an alias."""

import json
import uuid
from pathlib import Path

from tests.applications.client import USER, Client
from tests.applications.flows.steps import run

SESSION_FILE = "session.json"
"""The file in the working folder that holds the user's `headers` and the ID of the `room`."""
_API = "/_matrix/client/v3"


def chat(client: Client) -> None:
    session = json.loads(Path(SESSION_FILE).read_text())
    client.headers.update(session["headers"])
    send = f"{_API}/rooms/{session['room']}/send"
    message = client.send("PUT", f"{send}/m.room.message/{uuid.uuid4().hex}", {"msgtype": "m.text", "body": "Tea?"})
    reaction = {"rel_type": "m.annotation", "event_id": message.json()["event_id"], "key": "yes"}
    client.send("PUT", f"{send}/m.reaction/{uuid.uuid4().hex}", {"m.relates_to": reaction})
    client.send("POST", f"{_API}/user/@{USER}:localhost/filter", {"event_fields": [uuid.uuid4().hex]})
    client.send("PUT", f"{_API}/directory/room/%23{uuid.uuid4().hex}:localhost", {"room_id": session["room"]})


if __name__ == "__main__":
    run(chat)
