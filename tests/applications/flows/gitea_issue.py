"""Open an issue in Gitea, book time on it and close it. Then star its repository, and remove the star."""

from pathlib import Path

from tests.applications.client import USER, Client
from tests.applications.flows.steps import run

AUTHORIZATION_FILE = "authorization"
"""The file in the working folder that holds the value of the Authorization header."""
_ISSUES = f"/api/v1/repos/{USER}/notes/issues"
_STAR = f"/api/v1/user/starred/{USER}/notes"


def work_on_issue(client: Client) -> None:
    client.headers["Authorization"] = Path(AUTHORIZATION_FILE).read_text()
    number = client.send("POST", _ISSUES, {"title": "Buy tea", "milestone": 1}).json()["number"]
    issue = f"{_ISSUES}/{number}"
    try:
        client.send("POST", f"{issue}/labels", {"labels": [1]})
        client.send("POST", f"{issue}/stopwatch/start")
        client.send("POST", f"{issue}/stopwatch/stop")
        client.send("PATCH", issue, {"state": "closed"})
        client.send("PUT", _STAR)
    finally:
        client.send("DELETE", _STAR)


if __name__ == "__main__":
    run(work_on_issue)
