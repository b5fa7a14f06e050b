"""Ensure that only the review page itself can use the server.

Any site in the reviewer's browser can send requests to this machine, and so can other users of the machine. Each
request therefore needs the secret token, a local host name, and no sign of coming from another origin. The token is the
first segment of the path, because a cookie would also be sent to every other server on this host. Behind a proxy, the
one origin that the user names also counts as local.
"""

import re
import secrets
from dataclasses import dataclass
from typing import Self
from urllib.parse import quote, unquote, urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from faceloom.errors import UserError

_LOCAL_HOST_NAMES = ("127.0.0.1", "localhost", "::1")
_DEFAULT_PORTS = {"http": 80, "https": 443}
_ADDRESS_PATTERN = re.compile(
    r"(https?)://([a-z0-9_.-]+|\[[0-9a-f:]+])(?::(\d{1,5}))?(/[^?#]*)?", re.IGNORECASE | re.ASCII
)
"""Matches the URL of a site. The groups are the scheme, the host, the optional port and the optional path."""
_PROXY_ADVICE = "Behind a proxy, start it with --origin and the URL that you open in your browser."
_SECURITY_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


@dataclass(frozen=True)
class ProxyAddress:
    """The address at which browsers reach the server through a proxy.

    Attributes:
        origin: The scheme, host and port, spelled as browsers send them in the ``Origin`` header.
        prefix: The percent-decoded path below which the proxy serves the page, without a trailing slash. It may be empty.
    """

    origin: str
    prefix: str

    @classmethod
    def from_url(cls, address: str) -> Self:
        """Parse the value of ``--origin``. Raise :class:`UserError` unless it is the HTTP or HTTPS address of a single
        site.
        """
        if not (match := _ADDRESS_PATTERN.fullmatch(address.strip())):
            raise UserError(
                "--origin must be a single URL, such as https://example.org or https://example.org/proxy/8780, with "
                "an ASCII host name, and without a wildcard, a password, ? or #"
            )
        scheme = match[1].lower()
        host_name = match[2].lower()
        port = match[3]
        port = f":{int(port)}" if port and int(port) != _DEFAULT_PORTS[scheme] else ""
        return cls(f"{scheme}://{host_name}{port}", unquote(match[4] or "").rstrip("/"))

    def __str__(self) -> str:
        return self.origin + quote(self.prefix, "/@")

    def may_send(self, host_name: str) -> bool:
        """Return whether a request that comes through the proxy may have this name in its ``Host`` header.

        A proxy either passes its own host name on, or replaces it with an IPv4 address. Any IPv4 address is safe to
        accept: the check defends against DNS rebinding, in which another site makes its own host name resolve to this
        machine, so those requests carry that name.
        """
        return host_name == urlsplit(self.origin).hostname or bool(re.fullmatch(r"\d+(\.\d+){3}", host_name))


def make_guard_middleware(token: str, proxy: ProxyAddress | None) -> Middleware:
    """Return a middleware that answers with status 403 unless a request has the token and an allowed host and origin."""

    @web.middleware
    async def check(request: web.Request, handler: Handler) -> web.StreamResponse:
        if refusal := _find_refusal_reason(request, token, proxy):
            return web.Response(status=403, text=refusal)
        return await handler(request)

    return check


async def add_security_headers(_: web.Request, response: web.StreamResponse) -> None:
    """Add the headers that keep other sites from embedding or reading a response, except those that it already has."""
    for name, value in _SECURITY_HEADERS.items():
        response.headers.setdefault(name, value)


def _find_refusal_reason(request: web.Request, token: str, proxy: ProxyAddress | None) -> str | None:
    """Check a request's host, token and origin. Return the message with which it is refused, or None if it is allowed."""
    host = request.headers.get("Host", "")
    host_name = _parse_host_name(host)
    if host_name not in _LOCAL_HOST_NAMES and not (proxy and proxy.may_send(host_name)):
        return (
            f"faceloom review does not accept requests for the host {host!a}. From another machine, use an ssh "
            f"tunnel. {_PROXY_ADVICE}"
        )

    # Some proxies remove their prefix from the path, and others do not.
    path = request.path.removeprefix(f"{proxy.prefix}/") if proxy else request.path
    sent_token = path.removeprefix("/").partition("/")[0]
    if not secrets.compare_digest(sent_token.encode(errors="replace"), token.encode()):
        return "Open the full URL that faceloom review printed. It changes each time the command starts."

    # Allow a request without an origin, one from the proxy's origin, and one from the local address that it was sent
    # to.
    origin = request.headers.get("Origin")
    if origin not in (None, proxy and proxy.origin, f"http://{host}" if host_name in _LOCAL_HOST_NAMES else None):
        return f"faceloom review accepts requests only from its own page, not from {origin!a}. {_PROXY_ADVICE}"

    # Another site may link to the page, but may not fetch or embed anything.
    is_link = request.method == "GET" and request.headers.get("Sec-Fetch-Dest") == "document"
    if request.headers.get("Sec-Fetch-Site", "none") not in ("none", "same-origin") and not is_link:
        return "faceloom review accepts requests only from its own page."
    return None


def _parse_host_name(host: str) -> str:
    """Return the name in a ``Host`` header, or an empty string if it is malformed. The port is ignored, as a tunnel may
    change it.
    """
    try:
        address = urlsplit(f"//{host}")
        return (address.hostname or "") if address.netloc == host and "@" not in host else ""
    except ValueError:
        return ""
