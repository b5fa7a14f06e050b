"""Puts the word that calls up a trained person or style into a caption."""

import re

_LETTER = "[^\\W\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af]"
"""One that would make the trigger part of another word. Thai, Japanese, Chinese and Korean follow a name without a space."""
_DESCRIPTION = re.compile(r"\b(?:integrated_multimodal|detailed)_description:\s*(?:\[Shot 1\]\s*)?")
"""In a caption with the fields of MiniMax-H3, nothing may stand before the first one."""


def add_trigger_word(caption: str, trigger: str | None) -> str:
    """``caption`` with ``trigger`` in front, unless it has that word already, in any letter case."""
    if not trigger or re.search(f"(?<!{_LETTER}){re.escape(trigger)}(?!{_LETTER})", caption, re.IGNORECASE):
        return caption
    at = field.end() if (field := _DESCRIPTION.search(caption)) else 0
    return f"{caption[:at]}{trigger}, {caption[at:]}"
