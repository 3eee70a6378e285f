"""Which frames a comparison of a request's calls shows to be helpers."""

from collections.abc import Mapping

import pytest

from raftchaos.scan.evidence.shared_code import SharedCode, TracedCall, find_shared_code
from raftchaos.scan.evidence.stacks import Frame, Origin, Stack, find_caller

Frames = tuple[Frame, ...]


def own(function: str, line: int) -> Frame:
    return Frame("shop.py", line, function)


def installed(module: str, function: str = "call", line: int = 1) -> Frame:
    return Frame(f"{module}.py", line, function, module, Origin.LIBRARY)


def shared_by(calls: Mapping[str, Frames], **stack_fields: float | str) -> SharedCode:
    traced = [TracedCall(subject, [Stack(frames, **stack_fields)]) for subject, frames in calls.items()]
    return find_shared_code(traced, ())


def shown(frames: Frames, shared: SharedCode, **stack_fields: float | str) -> Frame | None:
    caller = find_caller([Stack(frames, **stack_fields)], (), shared.application_packages)
    logic = caller and shared.without_helpers(caller)
    return logic and logic.frames[0]


SAVE = own("save", 1)
ADDS_ORDER = own("check_out", 10)
CLOSES_CART = own("check_out", 11)
VIEW = own("post", 20)
SERVER = installed("django.core.handlers.base")
CHECKOUT = {"INSERT orders": (SAVE, ADDS_ORDER, VIEW), "UPDATE carts": (SAVE, CLOSES_CART, VIEW)}


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        pytest.param((SAVE, CLOSES_CART, VIEW), ADDS_ORDER, id="another caller"),
        pytest.param((SAVE, ADDS_ORDER, VIEW), SAVE, id="one line makes both calls"),
        pytest.param((SAVE, VIEW), SAVE, id="a caller is missing after an await"),
        pytest.param((own("save", 2), CLOSES_CART, VIEW), SAVE, id="the function chooses the call"),
    ],
)
def test_a_line_is_skipped_if_its_callers_choose_the_call(other: Frames, expected: Frame) -> None:
    calls = {**CHECKOUT, "UPDATE carts": other}
    assert shown(calls["INSERT orders"], shared_by(calls)) == expected


@pytest.mark.parametrize(("other_table", "expected"), [("users", ADDS_ORDER), ("orders", SAVE), (None, SAVE)])
def test_a_line_is_skipped_if_it_reaches_other_tables_in_another_request(
    other_table: str | None, expected: Frame
) -> None:
    order = TracedCall("INSERT orders", [Stack((SAVE, ADDS_ORDER, VIEW))], "orders")
    other = TracedCall(f"UPDATE {other_table}", [Stack((SAVE, own("sign_up", 30)))], other_table)

    shared = find_shared_code([order], ()) | find_shared_code([other], ())

    assert shown((SAVE, ADDS_ORDER, VIEW), shared) == expected


def test_a_function_that_always_makes_the_same_call_is_logic() -> None:
    calls = [TracedCall("INSERT orders", [Stack(frames)]) for frames in CHECKOUT.values()]
    assert shown(CHECKOUT["INSERT orders"], find_shared_code(calls, ())) == SAVE


def test_helpers_that_call_each_other_are_all_skipped() -> None:
    execute = own("execute", 30)
    calls = {subject: (execute, *frames) for subject, frames in CHECKOUT.items()}
    assert shown(calls["UPDATE carts"], shared_by(calls)) == CLOSES_CART


def test_logic_within_a_shared_transaction_is_not_skipped() -> None:
    transaction = own("transaction", 30)
    calls = {"INSERT orders": (SAVE, ADDS_ORDER, transaction, VIEW), "DELETE carts": (SAVE, transaction, CLOSES_CART)}
    assert shown(calls["INSERT orders"], shared_by(calls)) == ADDS_ORDER


@pytest.mark.parametrize(("name", "is_skipped"), [("save", True), ("", False), ("Server.<anonymous>", False)])
def test_the_other_lines_of_a_helper_are_known_only_by_its_name(name: str, is_skipped: bool) -> None:
    shared = shared_by({"INSERT orders": (own(name, 1), ADDS_ORDER), "UPDATE carts": (own(name, 1), CLOSES_CART)})
    assert shown((own(name, 2), VIEW), shared) == (VIEW if is_skipped else own(name, 2))


def test_a_helper_that_a_framework_has_called_gives_no_line_rather_than_that_of_a_middleware() -> None:
    assert shown((SAVE, SERVER, own("middleware", 40)), shared_by(CHECKOUT)) is None


def test_another_call_shows_the_application_that_a_generic_view_hides() -> None:
    database = installed("django.db.models.base")
    serializer = installed("store.serializers")
    generic = (database, serializer, installed("rest_framework.mixins"), installed("rest_framework.views"), SERVER)
    assert shown(generic, SharedCode()) is None
    assert shown(generic, shared_by({"SELECT carts": (database, installed("store.views"), SERVER)})) == serializer


@pytest.mark.parametrize("has_logic", [False, True])
def test_a_package_is_skipped_unless_it_has_the_logic_beside_its_helpers(has_logic: bool) -> None:
    promise = {"created_at": 1.0, "main_package": "@acme/cli"}
    query = installed("@acme/data", "query")
    calls = {}
    for line, table in enumerate(("orders", "carts", "items"), start=10):
        caller = installed("@acme/shop", "checkOut", 10 if has_logic else line)
        calls[f"INSERT {table}"] = (query, installed("@acme/data", f"add_{table}", line), caller)
    line = shown(calls["INSERT carts"], shared_by(calls, **promise), **promise)
    assert line == calls["INSERT carts"][1 if has_logic else 2]
