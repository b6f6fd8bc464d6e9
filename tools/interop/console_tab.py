"""Uses the web console in Chromium as a person would: by the labels and the text on the page."""

import json
import time
import urllib.parse
from pathlib import Path
from typing import Any, Self

from browser import Browser
from check import Failed, expect

SECONDS = 60
PHONE_WIDTH = 360
KEY_CODES = {"Enter": 13, "Escape": 27, "ArrowLeft": 37}
# A modal dialog makes the rest of the page unreachable.
REACHABLE = "(document.querySelector('dialog[open]') ?? document.body)"
UNNAMED_CONTROLS = """[...document.querySelectorAll('a, button, input, select, textarea')]
    .filter((it) => !(it.ariaLabel || (it.matches('a, button') ? it : it.labels[0])?.textContent.trim())).map((it) => it.outerHTML)"""


class ConsoleTab(Browser):
    """The console on the admin port at `address`, which is host:port."""

    def __init__(self, address: str) -> None:
        self.root = f"http://{address}/console/"

    def __enter__(self) -> Self:
        super().__enter__()
        self.emulate("light")
        return self

    def load(self, page: str = "", **query: Any) -> None:
        """Opens a link from outside the console."""
        self.navigate(self.root + page + (f"?{urllib.parse.urlencode(query)}" if query else ""))

    def text(self) -> str:
        return self.value(f"{REACHABLE}.innerText")

    def until(self, expression: str, failure: str) -> Any:
        """Waits until a JavaScript expression is true, and returns its value."""
        deadline = time.monotonic() + SECONDS
        while not (result := self.value(expression)):
            if time.monotonic() > deadline:
                raise Failed(f"{failure} at {self.value('location.href')}:\n{self.text()[:3000]}\n{self.activity()[0][-3:]}")
            time.sleep(0.1)
        return result

    def sees(self, *texts: str) -> None:
        for text in texts:
            self.until(f"{REACHABLE}.innerText.includes({json.dumps(text)})", f"the page does not show {text!r}")

    def settle(self) -> None:
        """Waits until every part of the page has loaded."""
        self.until("!!document.querySelector('h1') && !document.querySelector('.loading, [aria-busy=true]')", "the page is still loading")
        self.wait_for_frame()

    def use(self, selector: str, label: str, action: str) -> None:
        """Waits for a usable element whose label starts with `label`, and runs `action` on it, in one step because the page is live."""
        self.until(f"""[...{REACHABLE}.querySelectorAll({json.dumps(selector)})]
            .filter((it) => it.checkVisibility() && !it.disabled)
            .filter((it) => (it.ariaLabel ?? (it.labels?.[0] ?? it).textContent).trim().startsWith({json.dumps(label)}))
            .some((it) => {{ it.focus(); {action}; return true; }})""", f"nothing usable is labelled {label!r}")

    def click(self, label: str, within: str = "") -> None:
        self.use(f"{within} :is(a, button, summary, [type=checkbox])", label, "it.click()")

    def confirm(self, label: str) -> None:
        """Submits a dialog, and waits until its change is made."""
        self.click(label, "footer")
        self.until("!document.querySelector('dialog')", "the dialog stays open")

    def fill(self, label: str, text: str) -> None:
        self.use("input, textarea", label, "it.select()")
        self.call("Input.insertText", text=text)

    def choose(self, label: str, value: str) -> None:
        self.use("select", label, f"it.value = {json.dumps(value)}; it.dispatchEvent(new Event('change'))")

    def press(self, key: str) -> None:
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=KEY_CODES[key], text="\r" * (key == "Enter"))

    def log_in(self, user: str, password: str) -> None:
        self.fill("User name", user)
        self.fill("Password", password)
        self.press("Enter")

    def expand_all(self) -> None:
        self.settle()
        self.value("document.querySelectorAll('main :is([aria-expanded=false], :not([open]) > summary)').forEach((it) => it.click())")
        self.settle()

    def export(self) -> str:
        """Downloads the CSV file of the page, and returns its text."""
        directory = Path(self.profile, f"download-{self.number}")
        self.call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(directory))
        self.click("Export CSV")
        deadline = time.monotonic() + SECONDS
        while not (files := [file for file in directory.glob("*.csv") if file.stat().st_size]):
            expect(time.monotonic() < deadline, "no CSV file was downloaded")
            time.sleep(0.1)
        return files[0].read_text(encoding="utf-8-sig")

    def audit(self) -> None:
        """Expects what must hold on every page. Violations of the content security policy are among the errors."""
        self.settle()
        place = self.value("location.href")
        for width in (PHONE_WIDTH, 1280):
            self.emulate("light", width)
            self.until("[...document.querySelectorAll('html, dialog')].every((it) => it.scrollWidth <= it.clientWidth)",
                       f"the page is wider than {width} px")
        expect(not (unnamed := self.value(UNNAMED_CONTROLS)), f"{place} has controls without a label: {unnamed}")
        errors, requests = self.activity()
        # Chromium logs every response with an error status. The page shows those itself.
        errors = [error for error in errors if not error.startswith("Failed to load resource")]
        expect(not errors, f"{place}: {errors}")
        foreign = [url for url in requests if not url.startswith((self.root, "data:"))]
        expect(not foreign, f"{place} requested {foreign}")
