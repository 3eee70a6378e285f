"""Create a project with two members in I Hate Money, and add, change and delete a bill."""

import base64
import uuid

from tests.applications.client import PASSWORD, USER, Client
from tests.applications.flows.steps import expect_text, run


def share_bill(client: Client) -> None:
    project_id = uuid.uuid4().hex
    fields = {"name": "Holiday", "id": project_id, "password": PASSWORD, "contact_email": f"{USER}@example.com"}
    client.send("POST", "/api/projects", fields)
    client.headers["Authorization"] = "Basic " + base64.b64encode(f"{project_id}:{PASSWORD}".encode()).decode()
    project = f"/api/projects/{project_id}"
    alice = client.send("POST", f"{project}/members", {"name": "Alice"}).json()
    bob = client.send("POST", f"{project}/members", {"name": "Bob"}).json()
    bill = {"date": "2026-08-01", "what": "Tea", "payer": alice, "payed_for": [alice], "amount": "20"}
    bill_id = client.send("POST", f"{project}/bills", bill).json()
    client.send("PUT", f"{project}/bills/{bill_id}", bill | {"amount": "30", "payed_for": [alice, bob]})
    expect_text(client.send("GET", f"{project}/bills/{bill_id}"), r'"amount":\s*30\b')
    client.send("DELETE", f"{project}/bills/{bill_id}")
    client.send("DELETE", f"{project}/members/{bob}")


if __name__ == "__main__":
    run(share_bill)
