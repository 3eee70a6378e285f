"""Chromium without a screen, as a person uses it: spoken to by its DevTools protocol."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from raftchaos.http_client import http_session

_CODES = {"Tab": 9, "Enter": 13, "Escape": 27, " ": 32, "End": 35, "ArrowLeft": 37, "ArrowDown": 40}


class Browser:
    """One page."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket, self._last, self._session = socket, 0, ""
        self.complaints: list[Any] = []
        """What the page's policy refused, and errors of its scripts and on its console."""

    async def open(self, url: str) -> None:
        """Returns when the page is loaded."""
        if not self._session:
            target = (await self.call("Target.createTarget", url="about:blank"))["targetId"]
            self._session = (await self.call("Target.attachToTarget", targetId=target, flatten=True))["sessionId"]
            for domain in ("Page", "Runtime", "Log"):
                await self.call(f"{domain}.enable")
        await self.call("Page.navigate", url=url)
        await self.until(f"document.readyState == 'complete' && location.protocol == '{url.partition(':')[0]}:'")

    async def open_in_new_tab(self, url: str) -> None:
        """As `open`; the page before stays open in its own."""
        self._session = ""
        await self.open(url)

    async def call(self, method: str, **parameters: Any) -> Any:
        """A command of the protocol."""
        self._last += 1
        session = {"sessionId": self._session} if self._session else {}
        await self._socket.send_json({"id": self._last, "method": method, "params": parameters, **session})
        async with asyncio.timeout(60):
            while True:
                message = await self._socket.receive_json()
                self._hear(message)
                if message.get("id") == self._last:
                    assert "error" not in message, message
                    return message["result"]

    def _hear(self, message: dict[str, Any]) -> None:
        method, told = message.get("method"), message.get("params", {})
        wrong = method in ("Log.entryAdded", "Runtime.exceptionThrown")
        if wrong or (method == "Runtime.consoleAPICalled" and told["type"] in ("error", "warning")):
            self.complaints.append(told)

    async def value(self, script: str) -> Any:
        """What a script of the page gives; a promise is waited for."""
        found = await self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in found, found
        return found["result"].get("value")

    async def until(self, script: str, seconds: float = 60) -> None:
        """Wait until a script gives something true."""
        end = time.monotonic() + seconds
        while not await self.value(f"Boolean({script})"):
            if time.monotonic() > end:
                text = await self.value("document.body.innerText")
                raise AssertionError(f"waited {seconds:g} s for: {script}\nthe page says:\n{text}")
            await asyncio.sleep(0.05)

    async def sees(self, text: str, seconds: float = 60) -> None:
        """Wait until the page shows a text."""
        await self.until(f"document.body?.innerText.includes({json.dumps(text)})", seconds)

    async def press(self, key: str, *, control: bool = False) -> None:
        """A key, as `KeyboardEvent.key` names it."""
        text = "" if control else {"Enter": "\r"}.get(key, key if len(key) == 1 else "")
        number = _CODES.get(key, ord(key.upper()) if len(key) == 1 else 0)
        told = {"key": key, "code": key, "windowsVirtualKeyCode": number, "modifiers": 2 * control}
        for kind in ("keyDown", "keyUp"):
            await self.call("Input.dispatchKeyEvent", type=kind, text=text, **told)

    async def write(self, text: str) -> None:
        """Put a text where the cursor is."""
        await self.call("Input.insertText", text=text)

    async def click(self, words: str) -> None:
        """The button or link with these words, once it is there and can be used."""
        script = (
            "[...document.querySelectorAll('button:not(:disabled, [aria-disabled=true]), a, summary')]"
            f".find((one) => one.innerText.trim() === {json.dumps(words)})"
        )
        await self.until(script)
        await self.value(f"{script}.click()")

    async def width(self, pixels: int, height: int = 900) -> None:
        """Of the window."""
        size = {"width": pixels, "height": height, "deviceScaleFactor": 1, "mobile": False}
        await self.call("Emulation.setDeviceMetricsOverride", **size)

    async def dark(self, wanted: bool) -> None:
        """Whether the person prefers a dark page."""
        feature = {"name": "prefers-color-scheme", "value": "dark" if wanted else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[feature])

    async def picture(self) -> bytes:
        """The whole page as PNG."""
        shot = await self.call("Page.captureScreenshot", captureBeyondViewport=True)
        return base64.b64decode(shot["data"])


@asynccontextmanager
async def chromium(folder: Path, *more: str) -> AsyncIterator[Browser]:
    """Ended whatever happens. `more` are further words of its command line."""
    words = ["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-sync"]
    words += ["--disable-component-update", "--remote-debugging-port=0", f"--user-data-dir={folder}", *more]
    if os.geteuid() == 0:
        words.append("--no-sandbox")  # Chromium's needs another user than root
    process = await asyncio.create_subprocess_exec("chromium", *words, stderr=asyncio.subprocess.PIPE)
    try:
        assert process.stderr is not None
        async with asyncio.timeout(90):
            while b"listening on" not in (line := await process.stderr.readline()):
                assert line, "it ended"
        async with (
            http_session() as session,
            session.ws_connect(line.split()[-1].decode(), max_msg_size=0) as socket,
        ):
            yield Browser(socket)
    finally:
        process.kill()
        await process.communicate()
