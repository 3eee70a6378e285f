"""Draw the README's picture, `docs/img/demo.svg`, from a real run (`make pictures`).

It shows the final output of `raftchaos demo` without the tables, which are too wide for a phone.
"""

from __future__ import annotations

import io
import re
from pathlib import Path

from rich.console import Console

from raftchaos.cli.commands.demo import outcome_parts, run_demo

PICTURE = Path(__file__).parent / "img" / "demo.svg"
WIDTH = 46
"""The number of columns that is still readable on a phone."""
COLORS = {  # Each of rich's colors, with its replacements for a light and a dark page.
    "#292929": ("#f6f7f9", "#171c24"),
    "#c5c8c6": ("#1b2330", "#e6eaf1"),
    "#cc555a": ("#b72626", "#ff8a83"),
    "#98a84b": ("#13703d", "#62cf93"),
    "rgba(255,255,255,0.35)": ("#c9d0da", "#3a4456"),
}


def render_svg(parts: list[str]) -> str:
    """Return the SVG of a terminal that shows these texts."""
    console = Console(record=True, width=WIDTH, file=io.StringIO(), force_terminal=True, color_system="truecolor")
    text = "\n".join(["$ make demo", *parts])
    console.print(re.sub(r"\n{3,}", "\n\n", text), highlight=False)
    picture = console.export_svg(title="raftchaos", unique_id="demo")
    light = ""
    dark = ""
    for number, (color, (on_light, on_dark)) in enumerate(COLORS.items()):
        picture = picture.replace(color, f"var(--c{number})")
        light += f"--c{number}: {on_light}; "
        dark += f"--c{number}: {on_dark}; "
    style = f"svg {{ {light}}} @media (prefers-color-scheme: dark) {{ svg {{ {dark}}} }}"
    # rich's SVG would load its font from another host.
    picture = re.sub(r"@font-face \{.*?\}\s*", "", picture, flags=re.DOTALL).replace("<style>", f"<style>{style}", 1)
    return re.sub(r'viewBox="0 0 (\d+)', r'width="\1" \g<0>', picture, count=1)


def main() -> None:
    """Run the demo, which takes a minute, and replace the picture."""
    outcome = run_demo()
    assert not outcome.problems, outcome.problems
    PICTURE.write_text(render_svg([part for part in outcome_parts(outcome) if isinstance(part, str)]), encoding="utf-8")


if __name__ == "__main__":
    main()
