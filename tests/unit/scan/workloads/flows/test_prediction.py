"""The prediction of a program's later reads from two earlier runs."""

import h11
import pytest

from raftchaos.scan.workloads.flows.prediction import Messages, predict_reads
from raftchaos.scan.workloads.flows.relay import RelayedRequest, RelayedResponse


def step(
    target: str, body: str = "{}", cookie: str = "", sets_cookie: str = "", status: int = 200, kind: str = "json"
) -> tuple[RelayedRequest, RelayedResponse]:
    headers = [("host", "shop"), *([("cookie", cookie)] if cookie else [])]
    request = RelayedRequest("127.0.0.1:80", h11.Request(method="GET", target=target, headers=headers), b"")
    response_headers = [("content-type", kind), *([("set-cookie", f"{sets_cookie}; Path=/")] if sets_cookie else [])]
    return request, RelayedResponse(h11.Response(status_code=status, headers=response_headers), body.encode())


def run(number: int, read_target: str | None = None, **read_options: object) -> Messages:
    """Return a run whose list grows, and whose order has another ID than its user."""
    session = f"session=s{number}.x"
    earlier_orders = ", ".join(f'"o{earlier}"' for earlier in range(number))
    return {
        0: step("/login", f'{{"id": {number}}}', sets_cookie=session),
        1: step("/orders", f'{{"earlier": [{earlier_orders}], "id": {number * 7}}}', session),
        2: step(read_target or f"/users/{number}/orders/{number * 7}?full=1", cookie=session, **read_options),
    }


def first_steps(number: int, count: int) -> Messages:
    return {position: messages for position, messages in run(number).items() if position < count}


def test_a_read_gets_the_ids_and_the_cookie_of_the_current_run():
    (read,) = predict_reads({2: "order"}, first_steps(9, 2), [run(1), run(2)])

    assert read.request.head.target == b"/users/9/orders/63?full=1"
    assert dict(read.request.head.headers)[b"cookie"] == b"session=s9.x"


def test_a_read_whose_id_is_yet_to_come_is_not_predicted():
    assert not predict_reads({2: "order"}, first_steps(9, 1), [run(1), run(2)])


def test_a_read_with_a_computed_value_is_not_predicted():
    assert not predict_reads({2: "order"}, first_steps(9, 2), [run(1, "/hashes/abc"), run(2, "/hashes/def")])


@pytest.mark.parametrize("options", [{"status": 302}, {"kind": "text/css"}])
def test_a_redirect_and_a_file_are_not_sent_ahead(options):
    assert not predict_reads({2: "order"}, first_steps(9, 2), [run(1, **options), run(2, **options)])


def test_the_requests_of_a_poll_count_once():
    good_runs = [{**messages, 3: messages[2]} for messages in (run(1), run(2))]
    assert [read.name for read in predict_reads({2: "first", 3: "second"}, first_steps(9, 2), good_runs)] == ["first"]
