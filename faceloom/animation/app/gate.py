"""Restrict Gradio's server to what the app needs: the page and its files, uploads, and the queue of jobs.

Gradio serves more than that. It has routes that pass uploads to FFmpeg in the server process, call functions without
the queue, or forward requests to other hosts. It also fetches files that a job names by URL. The ASGI middleware in
this module closes all of these to clients.
"""

import json
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Message, Receive, Send], Awaitable[None]]

_SUBMIT_PATH = "/gradio_api/queue/join"
"""The route through which the page submits a job."""
_ALLOWED_PATHS = frozenset(
    {
        *("/", "/config", "/theme.css", "/favicon.ico", "/manifest.json", "/robots.txt", "/pwa_icon"),
        *("/gradio_api/startup-events", "/gradio_api/info", "/gradio_api/app_id", "/gradio_api/upload"),
        *("/gradio_api/upload_progress", _SUBMIT_PATH, "/gradio_api/queue/data", "/gradio_api/reset", "/gradio_api/cancel"),
    }
)  # fmt: skip
_ALLOWED_PREFIXES = (
    "/assets/",
    "/static/",
    "/svelte/",
    "/gradio_api/file=",
    "/gradio_api/heartbeat/",
    "/gradio_api/static/",
)
_MAX_JOB_BYTES = 1 << 16
"""The size limit for the body of a request that submits a job. The page's own requests are smaller."""
# `blob:` allows content that the page itself has created. Gradio trims videos with an FFmpeg in the browser, which is
# loaded from a blob.
_CONTENT_SECURITY_POLICY = (
    "default-src 'self'; script-src 'self' 'unsafe-inline' 'wasm-unsafe-eval' blob:; style-src 'self' 'unsafe-inline'; "
    "img-src 'self' data: blob:; media-src 'self' blob:; connect-src 'self' blob:; worker-src 'self' blob:; "
    "font-src 'self' data:; object-src 'none'; base-uri 'self'; form-action 'self'; frame-ancestors 'none'"
)


class Gate:
    """ASGI middleware that answers 404 to HTTP requests that the page does not need, and drops WebSocket connections.

    It answers 400 to a job that names a file by URL, is too large or is not valid JSON. It also adds security headers
    to the app's responses, which tell the browser from where the page may load content.
    """

    def __init__(self, app: App) -> None:
        self._app = app

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Refuse a request, or pass it on to the app."""
        if scope["type"] != "http":
            if scope["type"] == "lifespan":
                await self._app(scope, receive, send)
            return

        path = scope["path"]
        if path not in _ALLOWED_PATHS and not path.startswith(_ALLOWED_PREFIXES):
            await _send_refusal(send, 404)
            return
        if path == _SUBMIT_PATH:
            body = await _read_body(receive)
            if body is None or names_address(body):
                await _send_refusal(send, 400)
                return
            receive = _replay_body(body, receive)

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                security_headers = [
                    (b"content-security-policy", _CONTENT_SECURITY_POLICY.encode()),
                    (b"x-content-type-options", b"nosniff"),
                ]
                message["headers"] = [
                    *message.get("headers", []),
                    *security_headers,
                    (b"referrer-policy", b"no-referrer"),
                ]
            await send(message)

        await self._app(scope, receive, send_with_headers)


def names_address(body: bytes) -> bool:
    """Return whether the body of a job request names a file by URL, or is not valid JSON."""
    try:
        return _contains_url_path(json.loads(body))
    except ValueError, RecursionError:
        return True


def _contains_url_path(value: Any) -> bool:
    """Return whether a parsed JSON value has, at any depth, a ``path`` entry that is a URL."""
    if isinstance(value, dict):
        path = value.get("path")
        if isinstance(path, str) and "://" in path:
            return True
        return any(_contains_url_path(child) for child in value.values())
    return isinstance(value, list) and any(_contains_url_path(child) for child in value)


async def _read_body(receive: Receive) -> bytes | None:
    """Read the whole body of a request. Return None if it exceeds the size limit, or if the client disconnects."""
    body: bytes = b""
    while True:
        message = await receive()
        if message["type"] != "http.request":
            return None
        body += bytes(message.get("body", b""))
        if len(body) > _MAX_JOB_BYTES:
            return None
        if not message.get("more_body"):
            return body


def _replay_body(body: bytes, receive: Receive) -> Receive:
    """Return an ASGI ``receive`` function that first delivers a body that was already read, and then calls ``receive``."""
    was_replayed = False

    async def replay() -> Message:
        nonlocal was_replayed
        if was_replayed:
            return await receive()
        was_replayed = True
        return {"type": "http.request", "body": body, "more_body": False}

    return replay


async def _send_refusal(send: Send, status: int) -> None:
    """Send a plain-text error response with the HTTP code ``status``."""
    await send({"type": "http.response.start", "status": status, "headers": [(b"content-type", b"text/plain")]})
    await send({"type": "http.response.body", "body": b"not served here\n"})
