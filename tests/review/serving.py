"""``faceloom review`` in a process of its own, and its page in a browser."""

import re
import secrets
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass

import psutil
import requests

from tests.browser import READY, Visit
from tests.e2e.command import FRESH, PROJECT, _line, environment_with, kill_with_descendants

# These wrap fetch() in the page, because a request that closely follows Playwright's page.route() can escape it.
_FAIL_NEXT_SAVE = """isStored => {
  const send = window.fetch;
  let hasFailed = false;
  window.fetch = async (path, options) => {
    if (hasFailed || path !== "decisions") return send(path, options);
    hasFailed = true;
    if (isStored) await send(path, options);
    throw new TypeError("Failed to fetch");
  };
}"""
_DELAY_REQUESTS = """prefix => {
  const send = window.fetch;
  const { promise, resolve } = Promise.withResolvers();
  window.fetch = async (path, options) => {
    if (path.startsWith(prefix)) await promise;
    return send(path, options);
  };
  return resolve;
}"""


@dataclass
class Server:
    process: subprocess.Popen
    url: str
    printed: str

    def request(self, method, path, **options):
        with requests.Session() as session:
            session.trust_env = False  # no proxy
            return session.request(method, path if "://" in path else self.url + path, timeout=600, **options)

    def get(self, path):
        response = self.request("GET", path)
        assert response.ok, response.text
        return response.json()

    def cards(self, count=200, **query):
        asked = {"listing": secrets.token_hex(4), "query": query, "start": 0, "count": count}
        response = self.request("POST", "cards", json=asked)
        assert response.ok, response.text
        return response.json()["cards"]

    def decide(self, action, of=None, target="", status=200, **more):
        wish = {"id": secrets.token_hex(8), "edition": self.get("summary")["edition"]}
        response = self.request("POST", "decisions", json=wish | {"action": action, "of": of, "target": target} | more)
        assert response.status_code == status, response.text
        return response.json()

    def undo_latest(self):
        """Accept the offer that a tab without decisions of its own gets."""
        return self.decide("undo", target=self.decide("undo", status=409)["latest"]["id"])

    def stop(self):
        """Returns what it printed after its address."""
        self.process.terminate()
        printed = self.process.stdout.read()
        assert self.process.wait() == 0, printed
        return printed


@contextmanager
def served(folder, *options, environment=None, before=()):
    """The server at a free port. It is killed at the end, unless it was stopped. ``before`` is a command that starts it."""
    line = [*before, *_line(("review", folder, "--port", 0, *options))]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    if before:  # a fork would have the rights of its server
        environment = FRESH | (environment or {})
    with subprocess.Popen(line, env=environment_with(environment), cwd=PROJECT, **pipes) as process:
        try:
            printed = ""
            while not (address := re.search(r"https?://\S+/[0-9a-f]{32}/", printed)):
                more = process.stdout.readline()
                assert more, printed
                printed += more
            yield Server(process, address[0], printed)
        finally:
            if process.poll() is None:
                kill_with_descendants(psutil.Process(process.pid))


class Tab(Visit):
    """The review page."""

    def press(self, *keys):
        """Press the keys, and after each wait until its effect is saved and shown."""
        for key in keys:
            self.page.keyboard.press(key)
            self.settle()

    def click(self, selector):
        self.page.click(selector)
        self.settle()

    def fail_next_save(self, is_stored=False):
        """Give the next decision no answer. With ``is_stored``, it reaches the server first."""
        self.page.evaluate(_FAIL_NEXT_SAVE, is_stored)

    @contextmanager
    def delayed(self, prefix):
        """Keep the page's requests whose paths have this prefix from the server until the block ends."""
        release = self.page.evaluate_handle(_DELAY_REQUESTS, prefix)
        yield
        release.evaluate("release => release()")

    def settle(self):
        self.wait_for("document.querySelector('[aria-busy=true]') === null")

    def reload(self):
        self.wait_for("location.hash.endsWith('at=' + grid.querySelector('[aria-selected=true]').dataset.id)")
        self.page.reload()
        self.page.wait_for_selector(READY)
        self.settle()

    def text(self, selector):
        return self.page.text_content(selector)

    def shown(self):
        """The id of each card that is drawn, in the order of the grid, with its badge."""
        cards = self.page.evaluate(
            "[...document.querySelectorAll('.card')].map(card => "
            "[+card.ariaPosInSet, card.dataset.id, card.querySelector('.badge')?.textContent ?? null])"
        )
        return {card_id: badge for _, card_id, badge in sorted(cards)}

    def find(self, text, replacement):
        """Fill in find and replace. Returns what it says would change."""
        self.press("h")
        self.page.fill("#replacing [name=find]", text)
        self.page.fill("#replacing [name=text]", replacement)
        self.settle()
        return self.text("#replaced")

    def go_to(self, card_id):
        """Select a card by keyboard."""
        self.press("Home", *["ArrowRight"] * list(self.shown()).index(card_id))


@contextmanager
def opened(browser, server, fragment="", **options):
    """The page in a fresh profile. No script may fail, nor may anything be asked of another server."""
    context = browser.new_context(**{"viewport": {"width": 1280, "height": 900}, **options})
    context.set_default_timeout(180_000)
    tab = Tab(context.new_page())
    tab.page.on("pageerror", lambda error: tab.errors.append(str(error)))
    tab.page.on("console", lambda note: "Content Security Policy" in note.text and tab.errors.append(note.text))
    tab.page.on("request", lambda request: tab.requests.append(request.url))
    try:
        tab.page.goto(server.url + fragment)
        tab.page.wait_for_selector(READY)
        tab.settle()
        yield tab
        assert not tab.errors, tab.errors
        assert [url for url in tab.requests if not url.startswith((server.url, "data:"))] == []
    finally:
        context.close()
