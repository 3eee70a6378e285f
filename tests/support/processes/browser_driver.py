"""Drive a headless Chromium like a user would, through the Chrome DevTools Protocol."""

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

from raftchaos.common.network.http_client import http_session

_VIRTUAL_KEY_CODES = {"Tab": 9, "Enter": 13, "Escape": 27, " ": 32, "End": 35, "ArrowLeft": 37, "ArrowDown": 40}
_SERVER_ERROR_CODE = -32000
"""The JSON-RPC error code with which Chromium answers an evaluation that a navigation has interrupted."""


class DevToolsError(Exception):
    """An error response to a DevTools command."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{message} (error {code})")
        self.code = code


class Browser:
    """A browser with one current page."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._last_command_id = 0
        self._session = ""
        self.complaints: list[Any] = []
        """Content Security Policy violations, script errors, and errors and warnings on the page's console."""

    async def open(self, url: str) -> None:
        """Navigate to a URL and wait until the page has loaded."""
        if not self._session:
            target = (await self.call("Target.createTarget", url="about:blank"))["targetId"]
            self._session = (await self.call("Target.attachToTarget", targetId=target, flatten=True))["sessionId"]
            for domain in ("Page", "Runtime", "Log"):
                await self.call(f"{domain}.enable")
        await self.call("Page.navigate", url=url)
        await self.until(f"document.readyState == 'complete' && location.protocol == '{url.partition(':')[0]}:'")

    async def open_in_new_tab(self, url: str) -> None:
        """Open a URL in a new tab, and leave the previous page open."""
        self._session = ""
        await self.open(url)

    async def call(self, method: str, **parameters: Any) -> Any:
        """Send a DevTools command and return its result. Raises `DevToolsError`."""
        self._last_command_id += 1
        session = {"sessionId": self._session} if self._session else {}
        await self._socket.send_json({"id": self._last_command_id, "method": method, "params": parameters, **session})
        async with asyncio.timeout(60):
            while True:
                message = await self._socket.receive_json()
                self._record_errors(message)
                if message.get("id") == self._last_command_id:
                    if error := message.get("error"):
                        raise DevToolsError(error["code"], f"{method}: {error['message']}")
                    return message["result"]

    def _record_errors(self, message: dict[str, Any]) -> None:
        method = message.get("method")
        parameters = message.get("params", {})
        is_error = method in ("Log.entryAdded", "Runtime.exceptionThrown")
        if is_error or (method == "Runtime.consoleAPICalled" and parameters["type"] in ("error", "warning")):
            self.complaints.append(parameters)

    def forget_failed_requests(self) -> None:
        """Drop the complaint that Chromium logs for each error response, and keep those of the page's own code."""
        self.complaints[:] = [each for each in self.complaints if each.get("entry", {}).get("source") != "network"]

    async def value(self, script: str) -> Any:
        """Evaluate JavaScript in the page and return its value, awaiting it if it is a promise."""
        evaluation = await self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in evaluation, evaluation
        return evaluation["result"].get("value")

    async def until(self, script: str, seconds: float = 60) -> None:
        """Wait until a JavaScript expression is truthy. The page may navigate meanwhile."""
        deadline = time.monotonic() + seconds
        while not await self._is_truthy(script):
            if time.monotonic() > deadline:
                text = await self.value("document.body.innerText")
                raise AssertionError(f"waited {seconds:g} s for: {script}\nthe page says:\n{text}")
            await asyncio.sleep(0.05)

    async def _is_truthy(self, script: str) -> bool:
        try:
            return bool(await self.value(f"Boolean({script})"))
        except DevToolsError as error:
            if error.code != _SERVER_ERROR_CODE:
                raise
            return False

    async def sees(self, text: str, seconds: float = 60) -> None:
        """Wait until the page shows the given text."""
        await self.until(f"document.body?.innerText.includes({json.dumps(text)})", seconds)

    async def press(self, key: str, *, control: bool = False) -> None:
        """Press and release a key, named as in `KeyboardEvent.key`."""
        if control:
            text = ""
        elif key == "Enter":
            text = "\r"
        else:
            text = key if len(key) == 1 else ""
        key_code = _VIRTUAL_KEY_CODES.get(key, ord(key.upper()) if len(key) == 1 else 0)
        event = {"key": key, "code": key, "windowsVirtualKeyCode": key_code, "modifiers": 2 if control else 0}
        for event_type in ("keyDown", "keyUp"):
            await self.call("Input.dispatchKeyEvent", type=event_type, text=text, **event)

    async def type(self, text: str) -> None:
        """Type a line key by key, and let the page react to each key, as it does for a user."""
        for character in text:
            await self.call("Input.dispatchKeyEvent", type="keyDown", key=character, text=character)
            await self.call("Input.dispatchKeyEvent", type="keyUp", key=character)
            await self.value("new Promise((resolve) => setTimeout(resolve, 10))")

    async def write(self, text: str) -> None:
        """Insert text at the cursor."""
        await self.call("Input.insertText", text=text)

    async def click(self, words: str) -> None:
        """Wait until the button or link with the given label is present and enabled, and click it."""
        script = (
            "[...document.querySelectorAll('button:not(:disabled, [aria-disabled=true]), a, summary')]"
            f".find((one) => one.innerText.trim() === {json.dumps(words)})"
        )
        # One evaluation finds the element and clicks it, so that the page cannot replace it in between.
        await self.until(f"((element) => {{ element?.click(); return element; }})({script})")

    async def double_click(self, words: str, pause_seconds: float = 0.0) -> None:
        """Click twice with the mouse at the place of the button with the given label."""
        button = f"[...document.querySelectorAll('button')].find((one) => one.innerText.trim() === {json.dumps(words)})"
        await self.until(f"{button}?.matches(':not(:disabled, [aria-disabled=true])')")
        box = await self.value(
            f"{button}.scrollIntoView({{block: 'center'}}), {button}.getBoundingClientRect().toJSON()"
        )
        position = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        for count in (1, 2):
            for event_type in ("mousePressed", "mouseReleased"):
                await self.call(
                    "Input.dispatchMouseEvent", type=event_type, button="left", clickCount=count, **position
                )
            await asyncio.sleep(pause_seconds)

    async def download(self, words: str, folder: Path, pattern: str = "*.html") -> Path:
        """Click the button with the given label, and return the file that it saves in an empty folder."""
        await self.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder))
        await self.click(words)
        async with asyncio.timeout(60):
            # Chromium gives a file its name only once it is complete.
            while not (files := await asyncio.to_thread(lambda: list(folder.glob(pattern)))):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return files[0]

    async def width(self, pixels: int, height: int = 900) -> None:
        """Resize the window."""
        size = {"width": pixels, "height": height, "deviceScaleFactor": 1, "mobile": False}
        await self.call("Emulation.setDeviceMetricsOverride", **size)

    async def dark(self, enabled: bool) -> None:
        """Set whether the user prefers a dark color scheme."""
        feature = {"name": "prefers-color-scheme", "value": "dark" if enabled else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[feature])

    async def picture(self) -> bytes:
        """Return a screenshot of the whole page as a PNG."""
        screenshot = await self.call("Page.captureScreenshot", captureBeyondViewport=True)
        return base64.b64decode(screenshot["data"])


@asynccontextmanager
async def chromium(folder: Path, *more: str) -> AsyncIterator[Browser]:
    """Run Chromium with its profile in `folder` and the extra arguments `more`, and kill it on exit."""
    arguments = ["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-sync"]
    arguments += ["--disable-component-update", "--remote-debugging-port=0", f"--user-data-dir={folder}", *more]
    if os.geteuid() == 0:
        arguments.append("--no-sandbox")  # Chromium's sandbox does not work for root.
    process = await asyncio.create_subprocess_exec("chromium", *arguments, stderr=asyncio.subprocess.PIPE)
    try:
        assert process.stderr is not None
        async with asyncio.timeout(90):
            while b"listening on" not in (line := await process.stderr.readline()):
                assert line, "Chromium exited before it opened its debugging port"
        async with (
            http_session() as session,
            session.ws_connect(line.split()[-1].decode(), max_msg_size=0) as socket,
        ):
            yield Browser(socket)
    finally:
        process.kill()
        await process.communicate()
