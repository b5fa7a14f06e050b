"""Prepare messages for the page of ``faceloom app``, which has neither file paths nor command-line options."""

import html
import re
from pathlib import Path
from typing import Any

Upload = dict[str, Any]
"""Gradio's description of an uploaded file: ``path`` is its temporary path, and ``orig_name`` the user's name for it.

The page adds ``untrimmed_path`` to a driving video that is to be animated. The result is named after that file.
"""

_CLI_ADVICE_PATTERN = re.compile(r"; [^;]* with --\S+|use --stitch auto, or |with --\S+")
"""Matches the parts of error messages that mention command-line options."""


def adapt_message(message: str, *uploads: Upload) -> str:
    """Replace the uploads' temporary paths in a message with their names, and remove advice about command-line options."""
    names = {str(Path(upload["path"])): str(upload.get("orig_name") or Path(upload["path"]).name) for upload in uploads}

    # Paths come first in the pattern, so that a file name that looks like advice is left alone.
    pattern = "|".join([*map(re.escape, names), _CLI_ADVICE_PATTERN.pattern])
    return re.sub(pattern, lambda match: names.get(match[0], ""), message).strip().rstrip(";")


def format_paragraph(text: str, *, is_error: bool = False) -> str:
    """Format plain text as an HTML paragraph, which Gradio's Markdown component shows literally.

    Markdown is not parsed inside a block of HTML, which lasts until the next blank line.
    """
    if not text:
        return ""
    attributes = 'class="problem" role="alert"' if is_error else 'role="status"'
    return f"<p {attributes}>{html.escape(' '.join(text.splitlines()))}</p>"
