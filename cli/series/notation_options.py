"""The options that decide how to read a CSV file whose content allows several notations."""

import functools
from collections.abc import Callable
from typing import Any

import click

from raftchaos.analytics.inputs.csv_files.cells import DateOrder, DecimalMark, Notation


def notation_options(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command the options --date-order and --decimal, as its parameter `notation`."""

    @click.option(
        "--date-order",
        type=click.Choice(["dmy", "mdy", "ymd"]),
        help="For a file in which 01/02/26 could be several dates.",
    )
    @click.option(
        "--decimal",
        type=click.Choice([".", ","]),
        help="The decimal mark, for a file in which 1,234 could be two numbers.",
    )
    @functools.wraps(command)
    def with_notation(*, date_order: DateOrder | None, decimal: DecimalMark | None, **others: Any) -> None:
        command(notation=Notation(date_order, decimal), **others)

    return with_notation
