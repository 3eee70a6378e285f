"""Create a collection in Kinto, and write a record with conditional requests."""

import base64
import uuid

from tests.applications.client import PASSWORD, USER, Client
from tests.applications.flows.steps import expect_text, run


def edit_record(client: Client) -> None:
    client.headers["Authorization"] = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    bucket = f"/v1/buckets/{uuid.uuid4().hex}"
    client.send("PUT", bucket)
    client.send("POST", f"{bucket}/collections", {"data": {"id": "notes"}})
    records = f"{bucket}/collections/notes/records"
    client.send("POST", records, {"data": {"text": "Buy milk"}})
    record = f"{records}/first"
    created = client.send("PUT", record, {"data": {"text": "Buy coffee"}}, headers={"If-None-Match": "*"})
    version = created.json()["data"]["last_modified"]
    client.send("PATCH", record, {"data": {"text": "Buy tea"}}, headers={"If-Match": f'"{version}"'})
    expect_text(client.send("GET", record), "Buy tea")
    client.send("DELETE", record)


if __name__ == "__main__":
    run(edit_record)
