"""Tests that the documentation site has no dead links, loads nothing from other hosts, and can be searched."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.support.requirements import require_programs

ROOT = Path(__file__).parents[3]


def test_the_site_is_whole_and_can_be_searched(tmp_path: Path) -> None:
    (line,) = re.findall(r"^\t\$\(BIN\)/python (-m sphinx .*) build/docs$", (ROOT / "Makefile").read_text(), re.M)
    site = tmp_path / "site"
    build = subprocess.run([sys.executable, *line.split(), site], cwd=ROOT, capture_output=True, text=True, check=False)
    assert (build.returncode, build.stderr) == (0, "")

    pages = list(site.rglob("*.html"))
    assert len(pages) > 40
    for page in pages:
        external_urls = re.findall(
            r'<(?:script|link|img|iframe)\b[^>]*(?:src|href)="((?:https?:)?//[^"]*)', page.read_text()
        )
        assert external_urls == [], page
    for style in site.rglob("*.css"):
        assert not re.search(r"(?:@import|url\()\s*[\"']?(?:https?:)?//", style.read_text()), style

    require_programs("chromium")
    options = ["--headless", "--disable-gpu", f"--user-data-dir={tmp_path}/profile", "--virtual-time-budget=20000"]
    options += ["--no-sandbox"] * (os.geteuid() == 0)  # Chromium's sandbox does not work for root.
    arguments = [*options, "--dump-dom", f"{site.as_uri()}/search.html?q=maxRetryAmplification"]
    dom = subprocess.run(["chromium", *arguments], capture_output=True, text=True, check=True, timeout=100).stdout
    search_results = dom[dom.index('id="search-results"') :]
    assert "reference/experiments.html" in search_results
