"""Tests of the bounded table in which faults keep their state per client."""

from raftchaos.proxy.toxics.lru import LruTable


def test_a_key_in_use_survives_a_flood_of_other_keys() -> None:
    table = LruTable[int](capacity=3)
    table.put("regular", 7)
    for number in range(10):
        table.put(f"visitor {number}", number)
        assert table.get("regular", 0) == 7
    assert [table.get(f"visitor {number}", -1) for number in (7, 8, 9)] == [-1, 8, 9]
