"""Buys something at the shop in `$SHOP`, with Playwright and this machine's Chromium."""

import os
import shutil

from playwright.sync_api import sync_playwright

with sync_playwright() as playwright:
    page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
    page.goto(os.environ["SHOP"])
    page.get_by_role("button", name="Buy").click()
    assert page.locator("#result:has-text('Thank you'), #result:has-text('Sorry')").inner_text() == "Thank you"
