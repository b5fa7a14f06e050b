"""Extract the caption from a language model's reply, and detect replies that are refusals."""

import re

from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX, is_placeholder_source

REFUSAL_MESSAGE_PREFIX = "the model refuses"
"""The start of the error message for a refusal, by which refusals are told from other failures."""
REFUSAL_PREFILTER_PATTERN = r"\bi\b|sorry|apolog|as an ai|unable|cannot|can.t|please|抱歉|对不起|我"
"""A cheap pattern that every refusal matches, ignoring case, so that Arrow can skip nearly all stored captions."""

_NON_MODEL_SOURCES = ("label", "file", "table", "review", "measured")
"""The sources of captions that no model wrote."""
_TITLE_PATTERN = r"(?:(?:final|video|image|training|suggested) )?(?:caption|description|answer)"
"""Matches a title that a model may put before its caption, such as "video caption"."""
_WRAPPERS = [
    (re.compile(pattern, re.IGNORECASE), replacement)
    for pattern, replacement in (
        (r"^.*(?:</(?:think|thinking|thought|reasoning)>|◁/think▷|\[/think\])", ""),
        (r"^.*<(answer|caption)>(.*)</\1>.*", r"\2"),
        (r"<\|\w+\|>|</?(?:answer|caption|s|end_of_turn|end_of_utterance)>", ""),
        (r"```(?:json|markdown|plaintext|text)?|\*\*", ""),
        (r"^(?:sure|certainly|of course|okay)[,.!] ", ""),
        (rf"^here(?:['’]s| is) [^:.]{{0,60}}{_TITLE_PATTERN}[^:.]{{0,80}}:", ""),
        (rf"^#+ {_TITLE_PATTERN}\b:?|^[*_]?(?:{_TITLE_PATTERN}|assistant)[*_]?:[*_]?|^[>*-] ", ""),
        (r'(?<=[.!"”*]) (?:let me know if|would you like me|i hope this helps)[^"”]*$', ""),
        (r'^\{ ?"caption": ?("[^"\\]*") ?\}$', r"\1"),
        (r'^"([^"]*)"$|^“([^“”]*)”$|^\*([^*]*)\*$', r"\1\2\3"),
    )
]
"""Patterns for what models put around a caption, each with its replacement.

In order, they match reasoning, an answer in tags, special tokens, Markdown, a greeting, an introduction, a title or
bullet, a closing offer of help, a JSON object, and enclosing quotes or asterisks.
"""
_QUOTED_PATTERN = re.compile(r"\"[^\"]*\"|“[^”]*”|(?<!\w)['‘].{0,200}?['’](?!\w)")
_REFUSAL_PATTERN = re.compile(
    r"^(?:sorry[,.!]|(?:my )?apologies|as an ai\b|(?:unable to|cannot|can't) (?:help|assist|identify|describe|process)"
    r"|i(?:'m| am) (?:\w+ )?(?:sorry|afraid)|i apologi[sz]e|很?抱歉|对不起|我(?:无法|不能))"
    r"|\bi(?:'m| am)? (?:\w+ly )?(?:can't|cannot|can not|couldn't|won't|will not|don't|do not|unable"
    r"|not (?:able|allowed|going|comfortable|permitted))\b[^.]{0,40}?"
    r"\b(?:help|assist|identi|recogni|describ|provid|comply|fulfil|process|analy"
    r"|interpret|caption|generat|creat|view|(?:tell|know)(?: you)? who|do that|answer|discuss"
    r"|see (?:\w+ ){0,2}(?:anyone|person|people|image|picture|photo|frame|video))"
    r"|\bi (?:must|have to) (?:\w+ly )?(?:decline|refuse)"
    r"|\bplease (?:provide|upload|attach|share) (?:the|an?) (?:image|picture|frame|video)",
    re.IGNORECASE,
)
"""Matches an opening apology, a statement of what the model cannot or will not do, or a request for the missing image."""


def unwrap_reply(reply: str) -> str:
    """Return a model's reply on one line, without its reasoning, markup, title and greetings."""
    text = " ".join(reply.split())
    previous_text = None
    while text != previous_text:  # Wrappers can nest in any order.
        previous_text = text
        for pattern, replacement in _WRAPPERS:
            text = pattern.sub(replacement, text).strip()
    return " ".join(text.split())


def is_refusal(text: str) -> bool:
    """Return whether a text from :func:`unwrap_reply` is a refusal. Quoted words, such as those on a sign, do not count."""
    return _REFUSAL_PATTERN.search(_QUOTED_PATTERN.sub("…", text).replace("’", "'")) is not None


def clean_stored_caption(text: str, source: str) -> str:
    """Return a stored caption as it would be stored today, or "" if it is a refusal.

    Captions that no model wrote are unchanged. Those from a build's captioner are unwrapped, and checked for a refusal
    anywhere. Those from any other source keep their markup, and are dropped only if they begin with a refusal.

    Args:
        source: The name of the source that is stored with the caption. It starts with ``build:`` if ``faceloom build``
            made the caption, either with its captioner (a model), or as a placeholder that no model wrote.
    """
    if source in _NON_MODEL_SOURCES or is_placeholder_source(source):
        return text

    # Such a source is a model, or else a user's own `CaptionSource`, whose texts must not be rewritten.
    if not source.startswith(BUILD_SOURCE_PREFIX):
        return "" if _REFUSAL_PATTERN.match(unwrap_reply(text).replace("’", "'")) else text
    text = unwrap_reply(text)
    return "" if is_refusal(text) else text
