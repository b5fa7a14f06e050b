"""Lets only the page itself talk to the server.

Any site in the reviewer's browser can send requests to this machine, and other users of the machine can, too. So each
request needs the token, a local host name, and no sign of another origin. The token is the first part of the path: a cookie
would also go to every other server on this host. Behind a proxy, the one origin that the user names counts as local.
"""

import re
import secrets
from dataclasses import dataclass
from typing import Self
from urllib.parse import quote, unquote, urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from faceloom.errors import UserError

_LOCAL = ("127.0.0.1", "localhost", "::1")
_PORTS = {"http": 80, "https": 443}
_ADDRESS = re.compile(r"(https?)://([a-z0-9_.-]+|\[[0-9a-f:]+])(?::(\d{1,5}))?(/[^?#]*)?", re.IGNORECASE | re.ASCII)
_ADVICE = "Behind a proxy, start it with --origin and the address under which your browser reaches it."
_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


@dataclass(frozen=True)
class ProxyAddress:
    """Where browsers reach the server. ``origin`` is spelled as they send it; ``prefix`` is a decoded path, or empty."""

    origin: str
    prefix: str

    @classmethod
    def from_url(cls, address: str) -> Self:
        """Raises :class:`UserError` unless ``address`` is that of one site."""
        if not (found := _ADDRESS.fullmatch(address.strip())):
            raise UserError(
                "--origin needs one address, such as https://example.org or https://example.org/proxy/8780, "
                "with a host name in ASCII, and without a wildcard, a password, ? or #"
            )
        scheme = found[1].lower()
        name = found[2].lower()
        port = found[3]
        port = f":{int(port)}" if port and int(port) != _PORTS[scheme] else ""
        return cls(f"{scheme}://{name}{port}", unquote(found[4] or "").rstrip("/"))

    def __str__(self) -> str:
        return self.origin + quote(self.prefix, "/@")

    def may_send(self, name: str) -> bool:
        """A proxy passes its host name on, or puts an IP address there, which no other site can point at this machine."""
        return name == urlsplit(self.origin).hostname or bool(re.fullmatch(r"\d+(\.\d+){3}", name))


def make_guard_middleware(token: str, proxy: ProxyAddress | None) -> Middleware:
    """Answers 403 to all other requests."""

    @web.middleware
    async def check(request: web.Request, handler: Handler) -> web.StreamResponse:
        if refusal := _refusal(request, token, proxy):
            return web.Response(status=403, text=refusal)
        return await handler(request)

    return check


async def add_security_headers(_: web.Request, response: web.StreamResponse) -> None:
    """Keeps other sites from embedding or reading what is served."""
    for name, value in _HEADERS.items():
        response.headers.setdefault(name, value)


def _refusal(request: web.Request, token: str, proxy: ProxyAddress | None) -> str | None:
    host = request.headers.get("Host", "")
    name = _name_in(host)
    if name not in _LOCAL and not (proxy and proxy.may_send(name)):
        return f"faceloom review does not answer at {host!a}. From another machine, use an ssh tunnel. {_ADVICE}"
    # Some proxies take their prefix off, and others do not.
    path = request.path.removeprefix(f"{proxy.prefix}/") if proxy else request.path
    given = path.removeprefix("/").partition("/")[0]
    if not secrets.compare_digest(given.encode(errors="replace"), token.encode()):
        return "Open the whole address that faceloom review has printed. It changes with every start."
    origin = request.headers.get("Origin")
    if origin not in (None, proxy and proxy.origin, f"http://{host}" if name in _LOCAL else None):
        return f"faceloom review answers only its own page, not one at {origin!a}. {_ADVICE}"
    is_link = request.method == "GET" and request.headers.get("Sec-Fetch-Dest") == "document"
    if request.headers.get("Sec-Fetch-Site", "none") not in ("none", "same-origin") and not is_link:
        return "faceloom review answers only its own page."
    return None


def _name_in(host: str) -> str:
    """Without the port, since a tunnel may have another. Empty if ``host`` is malformed."""
    try:
        address = urlsplit(f"//{host}")
        return (address.hostname or "") if address.netloc == host and "@" not in host else ""
    except ValueError:
        return ""
