"""`raftchaos load`: a load without a cluster."""

from __future__ import annotations

import asyncio
import signal
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from raftchaos import limits
from raftchaos.cli.options import Milliseconds, output_option, span
from raftchaos.cli.output import plain, show, table
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.model.load import LoadParameters
    from raftchaos.probes.sending import Ended


def percent(text: str) -> float:
    """`1%` or `1`. Raises ValueError, which click tells."""
    found = float(text.strip().removesuffix("%"))
    if not 0 <= found <= 100:
        raise ValueError(text)
    return found


@click.command("load")
@click.argument("target", metavar="URL|HOST:PORT")
@click.option(
    "--rate",
    type=click.FloatRange(0, limits.LOAD_RATE, min_open=True),
    default=50.0,
    show_default=True,
    help="Requests a second.",
)
@click.option("--duration", type=span, default="30s", show_default=True, metavar="TIME", help="For how long.")
@click.option(
    "--ca-file",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True),
    help="File with the certificates (PEM) to trust instead of the system's.",
)
@click.option("--no-verify", is_flag=True, help="Trust any certificate.")
@click.option("--max-errors", type=percent, default="0%", show_default=True, metavar="PERCENT", help="How many "
              "requests may fail, such as 1%.")  # fmt: skip
@click.option("--p95", type=Milliseconds(0, min_open=True), metavar="MS", help="Maximum 95th percentile of "
              "the response time, in ms.")  # fmt: skip
@output_option
def command(
    target: str, rate: float, duration: float, ca_file: str | None, no_verify: bool, max_errors: float,
    p95: float | None, output: str,
) -> int:  # fmt: skip
    """Send requests to a URL at a constant rate, whether it answers or not; to HOST:PORT, make TCP connections.

    Latency is measured from the moment a request was due, so a service that stalls cannot hide it. Answers of 400 and
    above are failures, as are those that take more than five seconds. Ctrl-C ends it early.

    The exit code is 1 if --max-errors or --p95 is exceeded.

    \b
    Examples:
      raftchaos load http://127.0.0.1:8080/checkout --rate 50 --duration 30
      raftchaos load http://127.0.0.1:8080/checkout --max-errors 1% --p95 300
      raftchaos load 127.0.0.1:6379 -o json
    """
    from raftchaos.address import parse_address
    from raftchaos.model.load import LoadParameters
    from raftchaos.model.probes.base import is_url

    if not duration:
        raise UsageError("found --duration 0, expected a time in which something can be sent")
    if is_url(target):
        load = LoadParameters(url=target, requests_per_second=rate, ca_file=ca_file, verify=not no_verify)
    elif "/" in target:
        raise UsageError(f"found {target!r}, expected a URL, as http://127.0.0.1:8080/checkout, or HOST:PORT")
    else:
        parse_address(target, what="the service")
        load = LoadParameters(address=target, requests_per_second=rate)
    found = asyncio.run(_sent(load, duration))
    numbers = ["asked/s", "reached/s", "requests", "failed", *(f"{name} ms" for name in found["latencyMs"])]
    rows = table(*numbers, right=numbers)
    measured = [*found["requestsPerSecond"].values(), found["requests"], found["failed"], *found["latencyMs"].values()]
    rows.add_row(*(f"{value:g}" for value in measured))
    reasons = table("what went wrong", "requests", right=["requests"])
    for reason, count in [*found["failures"].items(), *((f"not sent: {why}", n) for why, n in found["unsent"].items())]:
        reasons.add_row(plain(reason), f"{count}")
    broken = list(_broken(found, max_errors, p95))
    show(output, {**found, "broken": broken}, rows, *[reasons] * bool(reasons.row_count), *broken)
    return 1 if broken else 0


def _broken(found: dict[str, Any], max_errors: float, p95: float | None) -> Iterator[str]:
    """Each limit that was not kept, as a sentence."""
    if not found["requests"]:
        yield "no request was sent"
        return
    share = 100 * found["failed"] / found["requests"]
    if share > max_errors:
        yield f"{share:.3g} % of the requests failed, at most {max_errors:g} % may"
    took = found["latencyMs"].get("p95")
    if p95 is not None and took is not None and took > p95:
        yield f"95 % were answered within {took:g} ms, expected at most {p95:g} ms"


async def _sent(load: LoadParameters, duration: float) -> dict[str, Any]:
    """What became of the requests, as data for programs."""
    from raftchaos.core.measures.histogram import LogHistogram
    from raftchaos.probes.asking import Allowed
    from raftchaos.probes.means import Own
    from raftchaos.probes.sending import Sending

    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    latencies, failures, longest, count = LogHistogram(), Counter[str](), 0.0, 0

    def take(ended: Ended) -> None:
        nonlocal longest, count
        count += 1
        if ended.failure:
            failures[ended.failure] += 1
        if ended.answered:
            latencies.add(1000 * ended.seconds)
            longest = max(longest, 1000 * ended.seconds)

    def end() -> None:
        stop.set()
        loop.remove_signal_handler(signal.SIGINT)  # a second Ctrl-C does not wait for the last answers

    sending = Sending(load, take, means=Own(Allowed(link_local=True)))
    loop.add_signal_handler(signal.SIGINT, end)
    loop.call_later(duration, stop.set)
    sent_for = asyncio.create_task(_passed(stop))
    await sending.run(stop)
    return {
        "target": load.url or load.address,
        "requests": count,
        "requestsPerSecond": {"asked": load.requests_per_second, "reached": round(count / await sent_for, 1)},
        "failed": failures.total(),
        "failures": dict(failures.most_common()),
        "unsent": dict(sending.unsent),
        "latencyMs": {
            # quantiles are exact to 1 %, and none is beyond the longest
            **{f"p{q}": round(min(latencies.quantile(q / 100), longest), 2) for q in (50, 95, 99) if latencies.count},
            **({"max": round(longest, 2)} if latencies.count else {}),
        },
    }


async def _passed(stop: asyncio.Event) -> float:
    """Seconds until it is set."""
    loop = asyncio.get_running_loop()
    begin = loop.time()
    await stop.wait()
    return loop.time() - begin
