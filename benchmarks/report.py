"""Shared helpers of the benchmarks: quantiles, the machine's load, and output formatting."""

import json
import os
import statistics
from collections.abc import Iterable, Sequence
from typing import Any

SHARES = {"p50": 0.5, "p90": 0.9, "p99": 0.99}


def quantiles(seconds: Iterable[float], digits: int = 3) -> dict[str, float]:
    """Return p50, p90, p99 and the maximum, in milliseconds."""
    ordered = sorted(seconds)
    values = {f"{name}_ms": ordered[min(len(ordered) - 1, int(len(ordered) * share))] for name, share in SHARES.items()}
    return {name: round(value * 1e3, digits) for name, value in {**values, "max_ms": ordered[-1]}.items()}


def spread(rounds: Sequence[dict[str, float]]) -> dict[str, list[float]]:
    """Return the minimum, median and maximum of each figure over several rounds."""
    return {
        name: [min(values), round(statistics.median(values), 3), max(values)]
        for name in rounds[0]
        for values in [[figures[name] for figures in rounds]]
    }


def cell(values: Sequence[float]) -> str:
    """Format a spread as its median followed by its range."""
    minimum, median, maximum = values
    return f"{median:g} ({minimum:g}–{maximum:g})"


def machine() -> dict[str, Any]:
    """Return the number of cores and the one-minute load average, which includes the benchmark."""
    return {"cores": os.cpu_count(), "load": round(os.getloadavg()[0], 2)}


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Return a Markdown table with aligned columns."""
    lines = [[str(cell) for cell in row] for row in (head, *rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(head))]
    lines.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(c.ljust(w) for c, w in zip(line, widths, strict=True))} |" for line in lines)


def show(result: dict[str, Any], text: str) -> None:
    """Print the table, then the full result as JSON."""
    print(f"{text}\n\n{json.dumps(result)}")
