"""Assembles a page: one HTML file with its style, script and data."""

import base64
import hashlib
import json
import re
from collections.abc import Mapping, Sequence
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import Any

from faceloom.storage.overwriting import Known, begins_with


def assemble(
    title: str, assets: Traversable, scripts: Sequence[str], contents: Mapping[str, Any], *, served: bool = False
) -> bytes:
    """The HTML of a page with this ``title``. Its script finds ``contents`` in the page as JSON.

    The folder ``assets`` has the page's own ``body.html``, shown until the script has run, its ``page.css`` and its
    ``scripts``. Style and scripts follow those that all pages share, in the given order. The content security policy allows
    only the page's own script, by its hash, and loads nothing from outside the page. One that is ``served`` may also ask
    its own server.
    """
    shared = files("faceloom.page") / "assets"
    style = "".join((folder / "page.css").read_text("utf-8") for folder in (shared, assets))
    parts = [part.read_text("utf-8") for part in (shared / "elements.js", *(assets / name for name in scripts))]
    script = "(() => {\n'use strict';\n" + "\n".join(parts) + "\n})();\n"
    own = " 'self'" if served else ""
    policy = "; ".join(
        [
            "default-src 'none'",
            f"script-src '{_hash(script)}'",
            f"style-src '{_hash(style)}'",
            *(f"{kind}-src data:{own}" for kind in ("img", "media")),
            *[f"connect-src{own}"] * served,
            "base-uri 'none'",
            "form-action 'none'",
        ]
    )
    page = (shared / "page.html").read_text("utf-8")
    for name, text in {
        "{{policy}}": policy,
        "{{title}}": title,
        "{{style}}": style,
        "{{body}}": (assets / "body.html").read_text("utf-8"),
        "{{script}}": script,
        # Last, because it has file names from outside, in which no placeholder may be replaced.
        "{{contents}}": _to_script_json(contents),
    }.items():
        before, found, after = page.partition(name)
        assert found, f"page.html has no place for {name}"
        page = before + text + after
    return page.encode()


def is_page(title: str) -> Known:
    """Recognises pages that :func:`assemble` made with this ``title``."""
    return begins_with(b"<!doctype html>.*<title>" + re.escape(title.encode()) + b"</title>")


def _hash(text: str) -> str:
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"


def _to_script_json(value: Any) -> str:
    """JSON for a ``<script>`` element. Nothing in it can end the element or start a comment."""
    text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    return text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")
