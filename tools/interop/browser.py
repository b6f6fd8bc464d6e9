"""Controls a headless Chromium with the DevTools protocol."""

import base64
import fcntl
import json
import os
import select
import shutil
import subprocess
import tempfile
import time

from check import Failed

SECONDS = 30


class Browser:
    """One browser process with one tab, to be used in a `with` statement."""

    def __enter__(self):
        self.profile = tempfile.mkdtemp(prefix="millrace-chromium-")
        self.buffer, self.number, self.events = b"", 0, []
        self.reading, theirs_out = os.pipe()
        theirs_in, self.writing = os.pipe()
        # Chromium reads commands from descriptor 3 and writes results to 4, so move our descriptors out of that range first.
        ends = [fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 10) for end in (theirs_in, theirs_out)]
        for end in (theirs_in, theirs_out):
            os.close(end)
        command = ["chromium", "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
                   "--no-first-run", "--disable-extensions", "--disable-background-networking",
                   "--disable-component-update", "--hide-scrollbars", "--remote-debugging-pipe",
                   f"--user-data-dir={self.profile}", "about:blank"]
        self.process = subprocess.Popen(
            ["bash", "-c", 'exec "$@" 3<&{} 4>&{}'.format(*ends), "chromium", *command], stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=ends)
        for end in ends:
            os.close(end)
        self.session = None
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")
        return self

    def __exit__(self, *_):
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        os.close(self.reading)
        os.close(self.writing)
        shutil.rmtree(self.profile, ignore_errors=True)

    def message(self, until):
        """Returns the next message from the browser."""
        while b"\0" not in self.buffer:
            if not select.select([self.reading], [], [], max(0, until - time.monotonic()))[0]:
                raise Failed(f"no message from the browser for {SECONDS} s")
            chunk = os.read(self.reading, 1 << 20)
            if not chunk:
                raise Failed(f"the browser exited with {self.process.wait()}")
            self.buffer += chunk
        whole, self.buffer = self.buffer.split(b"\0", 1)
        return json.loads(whole)

    def call(self, method, **parameters):
        """Sends a command and waits for its result. Collects events that arrive meanwhile."""
        self.number += 1
        command = {"id": self.number, "method": method, "params": parameters}
        if self.session:
            command["sessionId"] = self.session
        os.write(self.writing, json.dumps(command).encode() + b"\0")
        until = time.monotonic() + SECONDS
        while True:
            message = self.message(until)
            if message.get("id") == self.number:
                if "error" in message:
                    raise Failed(f"{method}: {message['error']['message']}")
                return message["result"]
            if "method" in message:
                self.events.append(message)

    def emulate(self, scheme, width=1280, height=900):
        """Sets the color scheme of the system and the size of the window."""
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def open(self, path, scheme, width=1280):
        """Opens a file with a color scheme. Returns the errors and warnings of the page and the URLs that it requested."""
        self.events.clear()
        self.emulate(scheme, width)
        url = f"file://{path}"
        self.navigate(url)
        errors, requests = self.activity()
        return errors, [request for request in requests if request != url]

    def navigate(self, url):
        """Loads a document, and waits until it is drawn."""
        earlier = len(self.events)
        self.call("Page.navigate", url=url)
        until = time.monotonic() + SECONDS
        while not any(event["method"] == "Page.loadEventFired" for event in self.events[earlier:]):
            message = self.message(until)
            if "method" in message:
                self.events.append(message)
        self.wait_for_frame()

    def wait_for_frame(self):
        self.value("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")

    def activity(self):
        """Returns the errors, the warnings and the requested URLs among the collected events."""
        errors, requests = [], []
        for event in self.events:
            method, parameters = event["method"], event["params"]
            if method == "Runtime.exceptionThrown":
                details = parameters["exceptionDetails"]
                errors.append(details.get("exception", {}).get("description") or details["text"])
            elif method == "Runtime.consoleAPICalled" and parameters["type"] in ("error", "warning", "assert"):
                errors.append(str(parameters["args"]))
            elif method == "Log.entryAdded" and parameters["entry"]["level"] in ("error", "warning"):
                errors.append(parameters["entry"]["text"])
            elif method == "Network.requestWillBeSent":
                requests.append(parameters["request"]["url"])
        return errors, requests

    def value(self, expression):
        """Evaluates a JavaScript expression on the page."""
        result = self.call("Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True)
        if "exceptionDetails" in result:
            raise Failed(f"{expression}: {result['exceptionDetails']['text']}")
        return result["result"].get("value")

    def screenshot(self, file, whole=True):
        """Saves the whole page, or the part in the window, as a PNG file."""
        image = self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        file.write_bytes(base64.b64decode(image["data"]))
