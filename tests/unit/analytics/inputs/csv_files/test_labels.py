"""Tests that the rows of several series are told apart, and that those of one series stay together."""

import io
import itertools
import random
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime

import pytest

from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.analytics.inputs.csv_files.series import read_csv

T0 = 1_773_360_000
LABELS = [
    ["/", "/var", "/home", "/srv", "/boot"],
    ["1", "2", "3", "4", "5"],
    ["200", "404", "500", "502", "503"],
    ["1.9", "1.10", "2.0", "2.1", "3.0"],
    ["2xx", "3xx", "4xx", "5xx", "1xx"],
    [f"192.168.100.{host}" for host in range(101, 106)],
]


def read(header: Sequence[str], rows: Iterable[Sequence[object]]) -> dict[str, list[tuple[float, float]]]:
    text = "".join(",".join(map(str, row)) + "\n" for row in [header, *rows])
    all_series = read_csv(io.BytesIO(text.encode()), "a", Notation()).series
    return {
        series.name.removeprefix("a: "): sorted((reading.time, reading.value) for reading in series.readings)
        for series in all_series
    }


@pytest.mark.parametrize("seed", range(150))
def test_each_disk_is_a_series(seed: int) -> None:
    rng = random.Random(seed)
    labels = LABELS[seed % len(LABELS)][: rng.randint(2, 5)]
    interval = rng.choice([60, 3_600, 86_400])
    delay = rng.choice([0, 1, 3, min(interval // len(labels), 600)])
    comes_in_rounds = delay <= 3
    is_shuffled = comes_in_rounds and rng.random() < 0.3
    is_irregular = comes_in_rounds and not is_shuffled and rng.random() < 0.3
    readings: dict[str, list[tuple[float, float]]] = {label: [] for label in labels}
    rows = []
    start = T0
    for round_number in range(rng.randint(12, 80)):
        start += rng.randint(interval, 3 * interval) if is_irregular else interval
        for position, label in enumerate(rng.sample(labels, len(labels)) if is_shuffled else labels):
            if rng.random() < 0.01:
                continue
            used = 100 * labels.index(label) + round_number // 4
            readings[label].append((start + position * delay, used))
            rows.append([start + position * delay, rng.choice(["ok", "ok", "slow"]), used, label])
    rng.choice([len, list.reverse, rng.shuffle, lambda rows: rows.sort(key=lambda row: row[-1])])(rows)

    found = read(["time", "status", "used", rng.choice(["Mounted on", "volume", "region", "disk"])], rows)
    assert sorted(found.values()) == sorted(readings.values())
    assert all(name.endswith(f"{label})") for name in found for label in labels if found[name] == readings[label])


@pytest.mark.parametrize("delay", [0, 1])
@pytest.mark.parametrize("disks", [["/", "/var"], ["1", "2", "3"]])
@pytest.mark.parametrize("machines", [["a", "b"], ["7", "8"]])
def test_two_columns_may_be_labels(machines: list[str], disks: list[str], delay: int) -> None:
    items = list(itertools.product(machines, disks))
    rows = [
        [T0 + 3_600 * hour + delay * index, *item, 100 * index + hour]
        for hour in range(20)
        for index, item in enumerate(items)
    ]
    found = read(["time", "machine", "volume", "used"], rows)
    assert [[value for _, value in readings] for readings in found.values()] == [
        list(range(100 * index, 100 * index + 20)) for index in range(len(items))
    ]


def test_the_size_of_a_disk_is_a_value_beside_its_label() -> None:
    rows = [[T0 + 60 * minute + disk, 50 * disk, minute, "ab"[disk - 1]] for minute in range(20) for disk in (1, 2)]
    assert list(read(["time", "size", "used", "on"], rows)) == ["size (a)", "size (b)", "used (a)", "used (b)"]


def test_a_label_that_is_a_number_gets_the_name_of_its_column() -> None:
    rows = [[T0 + 60 * minute, volume, minute] for minute in range(20) for volume in (1, 2)]
    assert list(read(["time", "volume", "used"], rows)) == ["used (volume 1)", "used (volume 2)"]


def test_series_may_have_different_intervals() -> None:
    rows = [[T0 + 60 * minute, "fast", 1] for minute in range(600)]
    rows += [[T0 + 60 * minute + 1, "slow", 2] for minute in range(0, 600, 30)]
    assert [len(readings) for readings in read(["time", "what", "used"], rows).values()] == [600, 20]


OTHER_COLUMNS: dict[str, Callable[[random.Random, int, datetime], object]] = {
    "status": lambda rng, row, at: rng.choice(["ok", "warn", "fail"]),
    "author": lambda rng, row, at: rng.choice("abcdefgh"),
    "version": lambda rng, row, at: f"v{row // 25}",
    "event": lambda rng, row, at: "" if row % 24 else "backup",
    "weekday": lambda rng, row, at: f"{at:%a}",
    "clock": lambda rng, row, at: f"{at:%H:%M}",
    "hour": lambda rng, row, at: at.hour,
    "queue": lambda rng, row, at: rng.randrange(3),
    "sawtooth": lambda rng, row, at: row % 7,
    "percent": lambda rng, row, at: row // 10,
}


@pytest.mark.parametrize("seed", range(40))
def test_remarks_and_values_do_not_split_a_series(seed: int) -> None:
    rng = random.Random(seed)
    step = rng.choice([10, 1_800, 3_600, 86_400])
    times = [T0 + step * row for row in range(rng.randint(30, 300))]
    if seed % 3 == 1:
        times = sorted(rng.sample(range(T0, times[-1]), len(times)))
    elif seed % 3 == 2:
        times = [at for at in times if datetime.fromtimestamp(at, UTC).weekday() < 5]
    rows = [
        [at, row, *(cell(rng, row, datetime.fromtimestamp(at, UTC)) for cell in OTHER_COLUMNS.values())]
        for row, at in enumerate(times)
    ]
    assert list(read(["time", "used", *OTHER_COLUMNS], rows)) == ["used", "hour", "queue", "sawtooth", "percent"]
