"""Write the files in grafana/dashboards (`python -m grafana.source`)."""

from pathlib import Path
from typing import Final

from grafana.source import analytics, distributed, kubernetes, orchestration, overview
from grafana.source.layout import dashboard

FOLDER: Final = Path(__file__).parents[1] / "dashboards"
SOURCES: Final = (overview, distributed, orchestration, analytics, kubernetes)


def built() -> dict[str, str]:
    """Return the JSON of each dashboard, by file name."""
    return {
        f"{source.NAME}.json": dashboard(source.NAME, source.PURPOSE, source.ROWS, source.VARIABLES)
        for source in SOURCES
    }


if __name__ == "__main__":
    for name, text in built().items():
        (FOLDER / name).write_text(text)
