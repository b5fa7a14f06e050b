"""The page in a browser behind nginx. Chromium itself takes all names below ``localhost`` for this machine."""

import dataclasses
import re
import secrets
import shutil
from urllib.parse import urlsplit

import pytest

from faceloom.review.guard import ProxyAddress
from tests.review.nginx import find_free_port, nginx
from tests.review.serving import opened, served

PREFIX = "/user/a@b c/proxy"


@pytest.fixture(scope="module")
def server(original):
    origin = f"https://review.localhost:{find_free_port()}{PREFIX}"
    with served(shutil.copytree(original, original.with_name("proxied")), "--origin", origin) as server:
        yield server


def inner_address(server, host="127.0.0.1"):
    port = re.search(r"to port (\d+)", server.printed)[1]
    return f"http://{host}:{port}"


def count_dropped(tab):
    return int(re.search(r"(\d+) dropped", tab.text("#counts"))[1])


@pytest.mark.parametrize(
    ("host", "strips"), [("$http_host", True), ("$host", False), ("$proxy_host", True), ("$proxy_host", False)]
)
def test_the_page_works_at_the_named_origin_and_at_no_other(server, browser, tmp_path, host, strips):
    passing = f"proxy_pass {inner_address(server)}{'/' * strips}; proxy_set_header Host {host};"
    with (
        nginx(tmp_path, urlsplit(server.url).port, f'location "{PREFIX}/" {{ {passing} }}'),
        opened(browser, server, "#status=new", ignore_https_errors=True) as tab,
    ):
        before = count_dropped(tab)
        clip = next(iter(tab.shown()))
        tab.press("d")
        tab.reload()
        assert count_dropped(tab) == before + 1

        other = tab.page.context.new_page()
        assert other.goto(server.url.removesuffix("/")).url == server.url
        assert other.goto(re.sub("[0-9a-f]{32}", "0" * 32, server.url)).status == 403
        # Another name of the same proxy. If that hides it, the page loads, but gets no cards and says why.
        answer = other.goto(server.url.replace("review.", "other."))
        assert answer.status == (200 if host == "$proxy_host" else 403)
        other.wait_for_selector(r"text=/not from 'https:..other.localhost|the host 'other.localhost/")
        assert not other.query_selector(".card")

        # A page of that origin knows the token, and tries to restore the sample.
        other.goto(f"https://other.localhost:{urlsplit(server.url).port}{PREFIX}/")
        wish = {"id": secrets.token_hex(8), "edition": "", "action": "keep", "of": "clip", "target": clip}
        post = (
            "([url, wish]) => fetch(url, {method: 'POST', mode: 'no-cors', body: JSON.stringify(wish)}).catch(() => {})"
        )
        other.evaluate(post, [server.url + "decisions", wish])
        tab.reload()
        assert count_dropped(tab) == before + 1


def test_the_origin_must_match_in_full(server):
    address = urlsplit(server.url)
    url, own = f"{inner_address(server)}{address.path}summary", f"https://{address.netloc}"
    for origin in (own, f"http://{address.netloc}", "https://review.localhost", f"{own}0", "null", ""):
        answer = server.request("GET", url, headers={"Host": address.netloc, "Origin": origin})
        assert answer.status_code == (200 if origin == own else 403), origin
    assert server.request("GET", url.replace("/user/", "/other/")).status_code == 403


def test_without_the_option_the_page_says_why_it_is_refused(dataset, browser, tmp_path):
    port = find_free_port()
    with served(dataset) as server:
        address = urlsplit(server.url)
        outer = dataclasses.replace(server, url=f"https://review.localhost:{port}{address.path}")
        with (
            nginx(tmp_path, port, f"location / {{ proxy_pass http://{address.netloc}; }}"),
            opened(browser, outer, ignore_https_errors=True) as tab,
        ):
            assert "only from its own page" in tab.text("#said")
            assert "--origin" in tab.text("#said")


def test_it_listens_elsewhere_only_for_a_proxy(dataset, run):
    assert "URL with --origin" in run("review", dataset, "--host", "127.0.0.2")[2]
    with served(dataset, "--host", "127.0.0.2", "--origin", "https://review.localhost") as server:
        inner = inner_address(server, "127.0.0.2")
        assert server.request("GET", inner + urlsplit(server.url).path).ok
        assert server.request("GET", f"{inner}/").status_code == 403


def test_an_origin_is_one_address_as_browsers_spell_it(dataset, run):
    assert ProxyAddress.from_url(" HTTPS://Hub.Example:443/user/a%40b/") == ProxyAddress(
        "https://hub.example", "/user/a@b"
    )
    for wrong in ("*", "", "hub.example", "https://*.example", "https://a:b@hub.example", "https://hub.example/?a=b"):
        assert "--origin must be a single URL" in run("review", dataset, "--origin", wrong)[2]
