"""Render datasets and samples as HTML in a Jupyter notebook."""

import base64
import json
from collections.abc import Mapping
from html import escape
from typing import Any

from faceloom.shards.schema import decode_field

_DISPLAYED_META_KEYS = ("source_key", "caption", "person", "person_name", "licence")
"""The keys of ``meta.json`` that are displayed below a sample's video."""


class NotebookSample(dict[str, Any]):
    """The fields of a sample by name, with its id under ``__key__``. A notebook displays it as a playing video."""

    @property
    def clip_id(self) -> str | None:
        """The sample's id."""
        return self.get("__key__")

    def decode(self) -> "NotebookSample":
        """Return a copy of the sample in which arrays and JSON are decoded."""
        # A name may begin with its layer, as in `latents/...`, which `decode_field` does not expect.
        return NotebookSample(
            (name, decode_field(name.rpartition("/")[2], value) if isinstance(value, bytes) else value)
            for name, value in self.items()
        )

    def __repr__(self) -> str:
        """List the names of the fields without their values, which take megabytes."""
        return f"<sample {self.clip_id}: {', '.join(name for name in self if not name.startswith('__'))}>"

    def _repr_html_(self) -> str:
        """Render the sample's video, if it was read, above a table of its main metadata."""
        meta = self.get("meta.json", {})
        video = self.get("video.mp4")
        meta = json.loads(meta) if isinstance(meta, bytes) else meta
        table = render_html_table({"clip_id": self.clip_id} | {name: meta.get(name) for name in _DISPLAYED_META_KEYS})
        if not isinstance(video, bytes):
            return table
        source = f"data:video/mp4;base64,{base64.b64encode(video).decode()}"
        return f'<video controls autoplay loop muted playsinline width="480" src="{source}"></video>{table}'


def render_html_table(rows: Mapping[str, object]) -> str:
    """Render a two-column HTML table of names and values, omitting values that are empty or zero.

    The text is escaped, and marked so that MathJax does not treat it as a formula.
    """
    cells = (
        f'<tr><th>{escape(name)}</th><td style="text-align: left">{escape(str(value))}</td></tr>'
        for name, value in rows.items()
        if value
    )
    return f'<table class="tex2jax_ignore mathjax_ignore">{"".join(cells)}</table>'
