"""toxiproxy's metrics: the bytes received and sent per proxy and direction, in the Prometheus text format."""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class _ByteCounter(NamedTuple):
    """A metric family with one sample per proxy and direction."""

    name: str
    description: str
    by_direction: Callable[[ProxyStatistics], dict[str, int]]


_COUNTERS = (
    _ByteCounter(
        "toxiproxy_proxy_received_bytes_total",
        "Bytes that came from the sender of a stream.",
        lambda stats: {"upstream": stats.bytes_up, "downstream": stats.bytes_down},
    ),
    _ByteCounter(
        "toxiproxy_proxy_sent_bytes_total",
        "Bytes that were passed on to the receiver of a stream.",
        lambda stats: {"upstream": stats.forwarded_bytes_up, "downstream": stats.forwarded_bytes_down},
    ),
)


def render_metrics(proxies: Iterable[ProxyRecord]) -> str:
    """Return the metrics of the proxies in the Prometheus text format.

    The proxies run in a separate process. While that process is down, `proxy.stats` is None and no samples are written.
    """
    proxy_list = list(proxies)
    return "".join(line for counter in _COUNTERS for line in _family_lines(counter, proxy_list))


def _family_lines(counter: _ByteCounter, proxies: list[ProxyRecord]) -> Iterator[str]:
    yield f"# HELP {counter.name} {counter.description}\n# TYPE {counter.name} counter\n"
    for proxy in proxies:
        if proxy.stats is None:
            continue
        for direction, value in counter.by_direction(proxy.stats).items():
            labels = {
                "direction": direction,
                "listener": proxy.listen,
                "proxy": proxy.toxiproxy_name or proxy.name,
                "upstream": proxy.upstream,
            }
            label_text = ",".join(f'{key}="{_escape_label(text)}"' for key, text in labels.items())
            yield f"{counter.name}{{{label_text}}} {value}\n"


def _escape_label(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
