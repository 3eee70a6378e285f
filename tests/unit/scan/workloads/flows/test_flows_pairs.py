"""How real programs and declared sequences supply the two requests of a pair, and what reaches the service."""

import asyncio
import contextlib
import itertools
import shlex
import sys
from collections.abc import AsyncIterator, Sequence

import psutil
import pytest
from aiohttp import web

from raftchaos.probes.catalog.http_requests import Capture, SequenceRequest
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.workloads.flows import service as service_module
from raftchaos.scan.workloads.flows.runner import StepRequest, ignore_response
from raftchaos.scan.workloads.flows.service import ServiceFlows
from raftchaos.scan.workloads.http.requests import create_http_requests
from tests.support.simulated_shop.service import http_server
from tests.support.waiting import until

CLIENT = """
import socket, sys
cookie = ""
def send(line, header="", body=""):
    global cookie
    headers = "".join(each + "\\r\\n" for each in (header, cookie, f"Content-Length: {len(body)}") if each)
    with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
        connection.sendall(f"{line} HTTP/1.0\\r\\n{headers}\\r\\n{body}".encode())
        head, text = connection.makefile().read().split("\\n\\n")
    fields = dict(each.lower().split(": ") for each in head.splitlines()[1:])
    cookie = "Cookie: " + fields["set-cookie"] if "set-cookie" in fields else cookie
    assert int(head.split()[1]) < 400
    return send("GET " + fields["location"]) if "location" in fields else eval(text)
ticket = send("POST /tickets")["id"]
try:
    exec(sys.argv[2])
finally:
    send(f"DELETE /tickets/{ticket}")
"""
"""A flow that creates a ticket, runs the code in its argument, and deletes the ticket in any case."""
COMMENT = "comment = send(f'POST /tickets/{ticket}/comments')['id']"
CLOSE = "send(f'POST /tickets/{ticket}/close')"


class Tickets:
    """A service whose tickets and comments count in step, unless the first comment has another ID than 1."""

    def __init__(self) -> None:
        self.open_ids: set[str] = set()
        self.ticket_ids = itertools.count(1)
        self.comment_ids = itertools.count(1)
        self.comments: list[int] = []
        self.requests: list[str] = []
        """The method and the target of each request since the flow has been learned."""
        self.cookies: list[str | None] = []
        self.failures: dict[str, list[int]] = {}
        """The statuses that the next requests get, by the end of their path. With 0, a request is served."""
        self.held_request: str | None = None

    async def respond(self, request: web.BaseRequest) -> web.Response:
        line = f"{request.method} {request.path_qs}"
        action = request.path.rpartition("/")[2]
        if self.failures.get(action) and (status := self.failures[action].pop(0)):
            return web.Response(status=status, headers={"Retry-After": "0.01"})
        self.requests.append(line)
        self.cookies.append(request.headers.get("Cookie"))
        await until(lambda: line != self.held_request)
        if line == "POST /tickets":
            ticket = next(self.ticket_ids)
            self.open_ids.add(str(ticket))
            return web.json_response({"id": ticket}, headers={"Set-Cookie": f"session={ticket}"})
        if request.method == "DELETE":
            self.open_ids.discard(action)
        if (request.method, action) != ("POST", "comments"):
            return web.json_response({})
        comment = next(self.comment_ids)
        self.comments.append(comment)
        headers = {"Set-Cookie": f"session=comment{comment}"}
        if "redirect" in request.query:
            return web.Response(status=303, headers={"Location": request.path.removesuffix("/comments")})
        bodies = {"all": {"ids": self.comments}, "anchor": {"anchor": f"comment{comment}"}}
        return web.json_response(bodies.get(request.query_string, {"id": comment}), headers=headers)

    @contextlib.asynccontextmanager
    async def steps(self, *flow: str | SequenceRequest, clean_runs: int = 1) -> AsyncIterator[list[StepRequest]]:
        """Learn a flow, from the lines of a program or from declared steps, and run it once more."""
        lines = [line for line in flow if isinstance(line, str)]
        async with http_server(self.respond) as address, contextlib.AsyncExitStack() as stack:
            origin = f"http://{address}"
            self.flows = ServiceFlows(
                None, [origin], tuple, ScanSettings(), lambda event: None, TrafficGuard(ScanPlan())
            )
            command = shlex.join([sys.executable, "-Sc", CLIENT, address.rpartition(":")[2], "\n".join(lines)])
            await self.flows.open([command] if lines else [], stack)
            sequences = create_http_requests([] if lines else [DeclaredRequest("flow", origin, flow)], None, None)
            for sequence in sequences:
                await sequence.prepare()
                await sequence.warm_up(10.0)
            steps = await self.flows.discover(sequences, [])
            for _ in range(clean_runs):
                await steps[0].record_request()
            self.requests.clear()
            self.cookies.clear()
            yield steps
        assert not [each for each in psutil.Process().children(recursive=True) if CLIENT in each.cmdline()]


@pytest.fixture
def tickets(monkeypatch: pytest.MonkeyPatch) -> Tickets:
    monkeypatch.setattr("raftchaos.scan.proxies.rate_limit._MIN_PAUSE_SECONDS", 0.0)
    return Tickets()


async def send_pair(earlier: StepRequest, later: StepRequest) -> bool:
    """Send the later request before the earlier one, and let the flow end. Return whether it has reached both."""
    await earlier.set_up(ignore_response)
    requests = await earlier.pair_with(later, ignore_response)
    for request in reversed(requests or ()):
        assert (await request.send(10.0)).is_good
    await earlier.tear_down(ignore_response)
    return requests is not None


def needed_positions(steps: Sequence[StepRequest]) -> list[set[int]]:
    return [{other.position for other in steps if other.name in step.needed_steps} for step in steps]


def swapped_run(ticket: int) -> list[str]:
    path = f"/tickets/{ticket}"
    return ["POST /tickets", f"POST {path}/close", f"POST {path}/comments", f"DELETE {path}"]


# ---- Two steps of one user

USES_OF_COMMENT = {
    "path": "send(f'POST /comments/{comment}/like')",
    "query": "send(f'POST /like?comment={comment}')",
    "header": "send('POST /like', header=f'Comment: {comment}')",
    "body": """send('POST /like', body='{"count": 2, "comment": %d}' % comment)""",
    "form": "send('POST /like', body=f'next=%2Fcomments%2F{comment}')",
}


@pytest.mark.simulation
async def test_a_step_needs_the_responses_from_which_it_takes_an_id(tickets: Tickets) -> None:
    tickets.comment_ids = itertools.count(2)  # That is also the ID of the second ticket.
    name = "send('POST /names', body=str(__import__('time').time_ns()))"
    async with tickets.steps(COMMENT, CLOSE, name, *USES_OF_COMMENT.values(), clean_runs=0) as steps:
        assert needed_positions(steps) == [set(), {0}, {0}, set(), *[{1}] * len(USES_OF_COMMENT), {0}]


@pytest.mark.simulation
async def test_a_kept_back_request_is_sent_later_and_its_recorded_response_sets_no_cookie(tickets: Tickets) -> None:
    async with tickets.steps(COMMENT, CLOSE) as (_, comment, close, _):
        assert close.needed_steps == {"POST /tickets"}  # Although the comments have had the same IDs.
        assert await send_pair(comment, close)
        assert tickets.requests == swapped_run(4)
        assert tickets.cookies == [None, *["session=4"] * 3]


@pytest.mark.parametrize("place", ["path", pytest.param("body", marks=pytest.mark.simulation)])
async def test_a_pair_is_not_reached_if_its_later_step_has_a_stale_value(tickets: Tickets, place: str) -> None:
    async with tickets.steps(COMMENT, USES_OF_COMMENT[place]) as (_, comment, like, _):
        assert not await send_pair(comment, like)
        assert tickets.requests == ["POST /tickets", "POST /tickets/4/comments", "DELETE /tickets/4"]


@pytest.mark.parametrize(
    ("comment", "use"),
    [
        *(pytest.param(COMMENT, use, id=place, marks=pytest.mark.simulation) for place, use in USES_OF_COMMENT.items()),
        pytest.param(
            "comment = send(f'POST /tickets/{ticket}/comments?all')['ids'][-1]", USES_OF_COMMENT["path"], id="list"
        ),
        pytest.param(
            "comment = send(f'POST /tickets/{ticket}/comments?anchor')['anchor'][7:]",
            USES_OF_COMMENT["path"],
            id="end of a word",
        ),
    ],
)
async def test_no_stale_value_follows_a_pair_but_the_clean_up_does(tickets: Tickets, comment: str, use: str) -> None:
    async with tickets.steps(comment, CLOSE, use) as (_, earlier, later, _, _):
        assert await send_pair(earlier, later)
        assert [request.partition("?")[0] for request in tickets.requests] == swapped_run(4)


@pytest.mark.simulation
@pytest.mark.parametrize("first_comment", [0, 2])
async def test_a_stale_id_is_recognized_although_earlier_runs_have_used_that_number(
    tickets: Tickets, first_comment: int
) -> None:
    tickets.comment_ids = itertools.count(first_comment)  # The recorded one has the ID of the first or third ticket.
    like = "send(f'POST /tickets/{ticket}/comments/{comment}/like')"
    async with tickets.steps(COMMENT, CLOSE, like) as (_, earlier, later, _, _):
        assert await send_pair(earlier, later)
        assert tickets.requests == swapped_run(4)


@pytest.mark.simulation
async def test_a_recorded_redirect_is_followed_without_the_service(tickets: Tickets) -> None:
    async with tickets.steps("send(f'POST /tickets/{ticket}/comments?redirect')", CLOSE) as (_, comment, _, close, _):
        assert await send_pair(comment, close)
        assert [request.partition("?")[0] for request in tickets.requests] == swapped_run(4)


@pytest.mark.simulation
async def test_a_step_between_the_two_is_sent_and_waits_for_a_rate_limit(tickets: Tickets) -> None:
    async with tickets.steps(COMMENT, "send('GET /help')", CLOSE) as (_, comment, _, close, _):
        tickets.failures["help"] = [429]
        assert await send_pair(comment, close)
        assert tickets.requests[:3] == ["POST /tickets", "GET /help", "POST /tickets/4/close"]


# ---- Two users


@pytest.mark.simulation
async def test_two_runs_meet_at_one_step_and_both_end(tickets: Tickets) -> None:
    async with tickets.steps(CLOSE, clean_runs=0) as (_, close, _):
        for first in (3, 5):
            tickets.requests.clear()
            tickets.failures["tickets"] = [0, 429]
            assert await send_pair(close, close)
            assert tickets.requests[2:4] == [f"POST /tickets/{first + 1}/close", f"POST /tickets/{first}/close"]
            assert not tickets.open_ids


@pytest.mark.simulation
async def test_the_first_run_ends_if_the_second_one_breaks(tickets: Tickets) -> None:
    async with tickets.steps(CLOSE, clean_runs=0) as (_, close, _):
        tickets.failures["tickets"] = [0, 409]
        assert not await send_pair(close, close)
        assert tickets.requests == ["POST /tickets", "POST /tickets/3/close", "DELETE /tickets/3"]


@pytest.mark.parametrize("is_of_two_users", [False, True])
async def test_the_runs_of_a_pair_clean_up_after_a_cancellation(tickets: Tickets, is_of_two_users: bool) -> None:
    async with tickets.steps(COMMENT, "send('GET /help')", CLOSE, clean_runs=0) as (_, comment, _, close, _):
        earlier = close if is_of_two_users else comment
        await earlier.set_up(ignore_response)
        tickets.requests.clear()
        tickets.held_request = "GET /help"
        pairing = asyncio.create_task(earlier.pair_with(close, ignore_response))
        await until(lambda: "GET /help" in tickets.requests)
        pairing.cancel()
        await asyncio.wait([pairing])
        tickets.held_request = None
        await tickets.flows.finish(None, is_interrupted=True)
        assert (tickets.open_ids, tickets.flows.has_unfinished_run) == (set(), False)


@pytest.mark.simulation
async def test_two_runs_that_do_not_end_in_time_are_noted_and_stopped(
    tickets: Tickets, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_module, "_FINISH_SECONDS", 0.05)
    async with tickets.steps(CLOSE, clean_runs=0) as (_, close, _):
        await close.set_up(ignore_response)
        await close.pair_with(close, ignore_response)
        tickets.held_request = "DELETE /tickets/4"
        await tickets.flows.finish(None, is_interrupted=False)
        tickets.held_request = None
    assert tickets.flows.has_unfinished_run


# ---- A declared sequence


def declared(*further_paths: str) -> list[SequenceRequest]:
    return [
        SequenceRequest(path="/tickets", method="POST", capture={"ticket": Capture(json_path="$.id")}),
        SequenceRequest(
            path="/tickets/${ticket}/comments", method="POST", capture={"comment": Capture(json_path="$.id")}
        ),
        *(SequenceRequest(path=path, method="POST") for path in ("/tickets/${ticket}/close", *further_paths)),
        SequenceRequest(path="/tickets/${ticket}", method="DELETE"),
    ]


async def test_a_sequence_uses_the_captures_of_a_kept_back_step_only_once_that_is_sent(tickets: Tickets) -> None:
    async with tickets.steps(*declared("/comments/${comment}/like")) as steps:
        assert needed_positions(steps) == [set(), {0}, {0}, {1}, {0}]
        assert await send_pair(steps[1], steps[2])
        assert tickets.requests[1:] == [*swapped_run(3)[1:3], "POST /comments/3/like", "DELETE /tickets/3"]
        assert not await send_pair(steps[1], steps[3])
        assert tickets.requests[5:] == ["POST /tickets", "POST /tickets/4/close"]


async def test_two_passes_through_a_sequence_have_their_own_captures_and_cookies(tickets: Tickets) -> None:
    async with tickets.steps(*declared()) as (_, comment, _, _):
        assert await send_pair(comment, comment)
        assert tickets.requests[2:4] == ["POST /tickets/4/comments", "POST /tickets/3/comments"]
        assert tickets.cookies[2:4] == ["session=4", "session=3"]
        assert not tickets.open_ids
