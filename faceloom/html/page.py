"""Assemble a single HTML file that contains its own style, script and data."""

import base64
import hashlib
import json
import re
from collections.abc import Mapping, Sequence
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import Any

from faceloom.storage.overwrite_guard import Known, begins_with


def assemble(
    title: str, assets: Traversable, scripts: Sequence[str], contents: Mapping[str, Any], *, served: bool = False
) -> bytes:
    """Return the HTML of a self-contained page.

    The page's own style and scripts come after those that all pages share. Its content security policy allows only the
    embedded script, by its hash, and forbids loading anything from outside the page.

    Args:
        assets: The folder with the page's ``page.css``, its scripts, and its ``body.html``, which is displayed until
            the script has run.
        scripts: The file names of the scripts, in the order in which they are concatenated.
        contents: The data for the script, which is embedded as JSON.
        served: Also allow requests to the server that delivers the page.
    """
    shared_assets = files("faceloom.html") / "assets"
    style = "".join((folder / "page.css").read_text("utf-8") for folder in (shared_assets, assets))
    script_sources = [
        script_file.read_text("utf-8")
        for script_file in (shared_assets / "elements.js", *(assets / name for name in scripts))
    ]
    script = "(() => {\n'use strict';\n" + "\n".join(script_sources) + "\n})();\n"

    self_source = " 'self'" if served else ""
    policy = "; ".join(
        [
            "default-src 'none'",
            f"script-src '{_hash_for_policy(script)}'",
            f"style-src '{_hash_for_policy(style)}'",
            *(f"{kind}-src data:{self_source}" for kind in ("img", "media")),
            *[f"connect-src{self_source}"] * served,
            "base-uri 'none'",
            "form-action 'none'",
        ]
    )

    page = (shared_assets / "page.html").read_text("utf-8")
    for name, text in {
        "{{policy}}": policy,
        "{{title}}": title,
        "{{style}}": style,
        "{{body}}": (assets / "body.html").read_text("utf-8"),
        "{{script}}": script,
        # This comes last, because it contains external file names, in which no placeholder may be replaced.
        "{{contents}}": to_script_json(contents),
    }.items():
        before, placeholder, after = page.partition(name)
        assert placeholder, f"page.html has no place for {name}"
        page = before + text + after
    return page.encode()


def is_page(title: str) -> Known:
    """Return a predicate that says whether a file is a page that :func:`assemble` made with this title."""
    return begins_with(b"<!doctype html>.*<title>" + re.escape(title.encode()) + b"</title>")


def _hash_for_policy(text: str) -> str:
    """Return the hash by which a content security policy allows an inline script or style."""
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"


def to_script_json(value: Any) -> str:
    """Serialise a value as JSON that can neither close a ``<script>`` element nor start a comment in it."""
    text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    return text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")
