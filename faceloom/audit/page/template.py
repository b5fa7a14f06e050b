"""Assemble the HTML of the audit page from its assets.

A build hashes the empty page to notice when the assets have changed. This module is separate so that it can do so
without importing the code that computes the page's contents.
"""

from collections.abc import Mapping
from importlib.resources import files
from typing import Any

from faceloom.audit.page.page_identity import PAGE_TITLE
from faceloom.html.page import assemble

_SCRIPTS = (
    *("unpack.js", "charts.js", "reviews.js", "examples.js", "tables.js", "added.js", "composition.js", "people.js"),
    *("timeline.js", "timelines.js", "costs.js", "opening.js", "rules.js", "page.js"),
)


def render(contents: Mapping[str, Any]) -> bytes:
    """Return the HTML of an audit page that embeds ``contents`` as its JSON data."""
    return assemble(PAGE_TITLE, files("faceloom.audit.page") / "assets", _SCRIPTS, contents)
