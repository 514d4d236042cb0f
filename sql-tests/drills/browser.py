"""Opens a page of the console in headless Chromium, uses its charts, and prints its HTML.

usage: browser.py URL [PREFIX]

With a prefix it saves pictures: PREFIX.png, PREFIX-dark.png and PREFIX-phone.png. It fails if a script complains, or if
the page is wider than its window. The browser can reach no other host, and the console must need none.
"""

import base64
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

FLAGS = [
    "--headless",
    "--disable-gpu",
    "--hide-scrollbars",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--remote-debugging-pipe",
]
PATIENCE_SECONDS = 120


class Browser:
    """One tab, driven by the DevTools protocol."""

    def __init__(self, profile: str) -> None:
        # Chromium's sandbox does not start as root.
        flags = [*FLAGS, f"--user-data-dir={profile}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
        # It reads commands from descriptor 3, and answers on 4.
        command = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1', "sh", *flags]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.unread = b""
        self.calls = 0
        self.complaints: list[str] = []
        self.tab: dict[str, str] = {}
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.tab = self.call("Target.attachToTarget", targetId=target, flatten=True)
        self.call("Runtime.enable")
        self.call("Log.enable")

    def call(self, method: str, **params: Any) -> Any:
        assert self.process.stdin
        assert self.process.stdout
        self.calls += 1
        request = {"id": self.calls, "method": method, "params": params, **self.tab}
        self.process.stdin.write(json.dumps(request).encode() + b"\0")
        while True:
            while b"\0" not in self.unread:
                more = self.process.stdout.read(1 << 20)
                if not more:
                    sys.exit("Chromium has ended")
                self.unread += more
            text, self.unread = self.unread.split(b"\0", 1)
            message = json.loads(text)
            if message.get("id") == self.calls:
                return message.get("result") if "result" in message else sys.exit(f"{method}: {message}")
            if message.get("method") in ("Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded"):
                self.complaints.append(json.dumps(message["params"]))

    def value(self, expression: str) -> Any:
        return self.call("Runtime.evaluate", expression=expression, returnByValue=True)["result"].get("value")

    def wait_for(self, condition: str) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not self.value(f"Boolean({condition})"):
            if self.complaints or time.monotonic() > deadline:
                sys.exit(f"the page did not come to: {condition}\n" + "\n".join(self.complaints))
            time.sleep(0.1)

    def resize(self, width: int, height: int, scheme: str) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        self.value("dispatchEvent(new Event('resize'))")

    def picture(self, path: str, width: int, scheme: str) -> None:
        self.resize(width, 600, scheme)
        self.resize(width, min(self.value("document.documentElement.scrollHeight"), 2400), scheme)
        Path(path).write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))

    def mouse(self, kind: str, share: float) -> None:
        """Acts at a share of the first chart's width."""
        box = self.value("document.querySelector('.chart svg').getBoundingClientRect().toJSON()")
        place = {"x": box["x"] + share * box["width"], "y": box["y"] + box["height"] / 2}
        self.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **place)


def use_charts(browser: Browser) -> None:
    """All charts follow the pointer, and a drag zooms in."""
    browser.mouse("mouseMoved", 0.6)
    browser.wait_for("document.querySelectorAll('.cursor').length === document.querySelectorAll('.chart').length")
    for kind, share in (("mousePressed", 0.6), ("mouseMoved", 0.96), ("mouseReleased", 0.96)):
        browser.mouse(kind, share)
    browser.wait_for("location.hash.includes('until=')")


def visit(browser: Browser, url: str, prefix: str | None) -> None:
    browser.resize(1400, 900, "light")
    browser.call("Page.navigate", url=url)
    browser.wait_for("document.querySelector('#content h1')")
    print(browser.value("document.documentElement.outerHTML"))
    if prefix:
        browser.picture(f"{prefix}.png", 1400, "light")
        browser.picture(f"{prefix}-dark.png", 1400, "dark")
        browser.picture(f"{prefix}-phone.png", 390, "light")
    for width in (390, 1400):
        browser.resize(width, 900, "light")
        if browser.value("document.documentElement.scrollWidth") > width:
            browser.complaints.append(f"the page is wider than {width} pixels")
    if browser.value("Boolean(document.querySelector('.chart'))"):
        use_charts(browser)


def main() -> None:
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        browser = Browser(profile)
        try:
            visit(browser, sys.argv[1], sys.argv[2] if len(sys.argv) > 2 else None)
        finally:
            browser.process.terminate()
            browser.process.wait()
    if browser.complaints:
        sys.exit("\n".join(browser.complaints))


if __name__ == "__main__":
    main()
