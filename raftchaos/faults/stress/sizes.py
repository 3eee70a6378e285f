"""Format byte counts for messages."""


def format_bytes(size: int) -> str:
    """Return a byte count with a binary unit, such as `1.5 GiB`."""
    number = float(size)
    unit = "bytes"
    for larger_unit in ("KiB", "MiB", "GiB", "TiB"):
        if abs(number) < 1024:
            break
        number = number / 1024
        unit = larger_unit
    return f"{number:.3g} {unit}" if abs(number) < 1000 else f"{number:.0f} {unit}"
