"""How datasets and samples look in a notebook."""

import base64
import json
from collections.abc import Mapping
from html import escape
from typing import Any

from faceloom.shards.schema import decode_field

_SHOWN = ("source_key", "caption", "person", "person_name", "licence")


class NotebookSample(dict[str, Any]):
    """The fields of a sample by name, with its clip id as ``__key__``. In a notebook, its video plays."""

    def decode(self) -> "NotebookSample":
        """The sample with its arrays and JSON decoded."""
        return NotebookSample(
            (name, decode_field(name.rpartition("/")[2], value) if isinstance(value, bytes) else value)
            for name, value in self.items()
        )

    def __repr__(self) -> str:
        """Without the values, which take megabytes."""
        return f"<sample {self.get('__key__')}: {', '.join(name for name in self if not name.startswith('__'))}>"

    def _repr_html_(self) -> str:
        meta = self.get("meta.json", {})
        video = self.get("video.mp4")
        meta = json.loads(meta) if isinstance(meta, bytes) else meta
        table = render_html_table({"clip_id": self.get("__key__")} | {name: meta.get(name) for name in _SHOWN})
        if not isinstance(video, bytes):
            return table
        source = f"data:video/mp4;base64,{base64.b64encode(video).decode()}"
        return f'<video controls autoplay loop muted playsinline width="480" src="{source}"></video>{table}'


def render_html_table(rows: Mapping[str, object]) -> str:
    """A row for each value that is not empty. No text becomes markup or a formula."""
    cells = (
        f'<tr><th>{escape(name)}</th><td style="text-align: left">{escape(str(value))}</td></tr>'
        for name, value in rows.items()
        if value
    )
    return f'<table class="tex2jax_ignore mathjax_ignore">{"".join(cells)}</table>'
