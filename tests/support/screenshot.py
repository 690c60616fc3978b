"""Take a screenshot of a report with headless Chromium.

    python -m tests.support.screenshot STORE OUT.png

Needs the `test` extra (selenium) and Debian's `chromium` and `chromium-driver`. The browser can only connect
to this machine.
"""

from __future__ import annotations

import argparse
import base64
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.support import remedies
from splitbrain.harness.support.waiting import Polls

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

_FLAGS = (
    "--headless",
    "--no-sandbox",  # the sandbox needs privileges that root in a container lacks
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--hide-scrollbars",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


def find_missing_dependency() -> str | None:
    """Return which dependency of the browser is missing and how to install it, or None."""
    try:
        import selenium  # noqa: F401
    except ImportError:
        return f"selenium is not installed: {remedies.suggest_python_install('selenium')}"
    if not (shutil.which("chromium") and shutil.which("chromedriver")):
        return f"Chromium is not installed: {remedies.suggest_package_install('chromium', 'chromium-driver')}"
    return None


@contextmanager
def start_browser() -> Iterator[Chrome]:
    """Run a headless Chromium with a temporary profile during the `with` block, and yield its driver.

    The browser records its console messages and every request.
    """
    from selenium.webdriver import Chrome, ChromeOptions
    from selenium.webdriver.chrome.service import Service

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        options = ChromeOptions()
        options.binary_location = shutil.which("chromium") or "chromium"
        for flag in (*_FLAGS, f"--user-data-dir={profile}"):
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        driver = Chrome(options=options, service=Service(shutil.which("chromedriver")))
        try:
            driver.set_script_timeout(100)  # beside other tests, a large page's layout can take over 30 s
            yield driver
        finally:
            driver.quit()


def open_page(
    driver: Chrome, page: Path, *, width: int = 1440, height: int = 900, dark: bool = False
) -> None:
    """Open a page in a window of this size and wait until its charts are drawn."""
    driver.execute_cdp_cmd(
        "Emulation.setDeviceMetricsOverride",
        {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600},
    )
    driver.execute_cdp_cmd(
        "Emulation.setEmulatedMedia",
        {"features": [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]},
    )
    driver.get(page.resolve().as_uri())
    for _ in Polls(60, 0.02):
        if state := driver.execute_script("return document.documentElement.dataset.state"):
            break
    else:
        raise TimeoutError(f"{page}: not drawn within a minute")
    if state != "drawn":
        raise RuntimeError(f"{page}: {read_console(driver)}")


def read_console(driver: Chrome) -> list[dict[str, Any]]:
    """Return the browser console's entries since the previous call."""
    entries = driver.get_log("browser")  # type: ignore[no-untyped-call]
    # Chromium's own start page sometimes logs errors.
    return [entry for entry in entries if not entry["message"].startswith("chrome://")]


def read_requested_urls(driver: Chrome) -> list[str]:
    """Return the URLs that pages have requested since the previous call, without Chromium's own."""
    entries = driver.get_log("performance")  # type: ignore[no-untyped-call]
    messages = [json.loads(entry["message"])["message"] for entry in entries]
    asked = [
        one["params"]["request"]["url"] for one in messages if one["method"] == "Network.requestWillBeSent"
    ]
    return [address for address in asked if not address.startswith("chrome:")]


def save_screenshot(driver: Chrome, out: Path, *, full: bool = False) -> None:
    """Save a PNG of the viewport, or of the whole page if `full` is set."""
    shot = driver.execute_cdp_cmd("Page.captureScreenshot", {"format": "png", "captureBeyondViewport": full})
    out.write_bytes(base64.b64decode(shot["data"]))


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.screenshot", description=__doc__)
    parser.add_argument("store", type=Path, help="a run's directory, with its report.html")
    parser.add_argument("out", type=Path, help="the PNG file to write")
    parser.add_argument("--width", type=int, default=1440)
    parser.add_argument("--height", type=int, default=900)
    parser.add_argument("--dark", action="store_true")
    parser.add_argument("--full", action="store_true", help="the whole page instead of its first screen")
    options = parser.parse_args(arguments)
    problem = find_missing_dependency()
    if problem is not None:
        sys.stderr.write(f"{problem}\n")
        return 5
    with start_browser() as driver:
        open_page(
            driver,
            options.store / "report.html",
            width=options.width,
            height=options.height,
            dark=options.dark,
        )
        save_screenshot(driver, options.out, full=options.full)
    return 0


if __name__ == "__main__":
    sys.exit(main())
