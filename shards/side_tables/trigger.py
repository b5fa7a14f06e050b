"""Insert the *trigger*, the word that calls up a trained person or style, into a caption."""

import re

_WORD_CHARACTER = "[^\\W\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af]"
"""Matches a character that would make an adjacent trigger part of another word. Thai, Japanese, Chinese and Korean
characters are excluded, because they follow a name without a space.
"""
_DESCRIPTION_FIELD_PATTERN = re.compile(r"\b(?:integrated_multimodal|detailed)_description:\s*(?:\[Shot 1\]\s*)?")
"""Matches the start of the description in a caption with the fields of MiniMax-H3. The trigger goes there, because
nothing may precede the first field.
"""


def add_trigger_word(caption: str, trigger: str | None) -> str:
    """Return ``caption`` with ``trigger`` in front, unless it already contains that word in any letter case.

    In a caption with the fields of MiniMax-H3, the trigger goes at the start of the description field.
    """
    if not trigger or re.search(
        f"(?<!{_WORD_CHARACTER}){re.escape(trigger)}(?!{_WORD_CHARACTER})", caption, re.IGNORECASE
    ):
        return caption
    position = field.end() if (field := _DESCRIPTION_FIELD_PATTERN.search(caption)) else 0
    return f"{caption[:position]}{trigger}, {caption[position:]}"
