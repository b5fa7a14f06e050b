"""Tells a model's caption from what surrounds it, and from a refusal."""

import re

from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX, is_placeholder_source

REFUSAL_MESSAGE_PREFIX = "the model refuses"
"""Begins the message of such a failure."""
REFUSAL_PREFILTER_PATTERN = r"\bi\b|sorry|apolog|as an ai|unable|cannot|can.t|please|抱歉|对不起|我"
"""Every refusal has one of these, so Arrow can skip nearly all stored captions."""

_NOT_MODELS = ("label", "file", "table", "review", "measured")
_TITLE = r"(?:(?:final|video|image|training|suggested) )?(?:caption|description|answer)"
_WRAPPERS = [
    (re.compile(pattern, re.IGNORECASE), kept)
    for pattern, kept in (
        (r"^.*(?:</(?:think|thinking|thought|reasoning)>|◁/think▷|\[/think\])", ""),
        (r"^.*<(answer|caption)>(.*)</\1>.*", r"\2"),
        (r"<\|\w+\|>|</?(?:answer|caption|s|end_of_turn|end_of_utterance)>", ""),
        (r"```(?:json|markdown|plaintext|text)?|\*\*", ""),
        (r"^(?:sure|certainly|of course|okay)[,.!] ", ""),
        (rf"^here(?:['’]s| is) [^:.]{{0,60}}{_TITLE}[^:.]{{0,80}}:", ""),
        (rf"^#+ {_TITLE}\b:?|^[*_]?(?:{_TITLE}|assistant)[*_]?:[*_]?|^[>*-] ", ""),
        (r'(?<=[.!"”*]) (?:let me know if|would you like me|i hope this helps)[^"”]*$', ""),
        (r'^\{ ?"caption": ?("[^"\\]*") ?\}$', r"\1"),
        (r'^"([^"]*)"$|^“([^“”]*)”$|^\*([^*]*)\*$', r"\1\2\3"),
    )
]
_QUOTED = re.compile(r"\"[^\"]*\"|“[^”]*”|(?<!\w)['‘].{0,200}?['’](?!\w)")
_REFUSAL = re.compile(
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


def unwrap_reply(reply: str) -> str:
    """``reply`` on one line, without thoughts, markup, title and greetings."""
    text = " ".join(reply.split())
    before = None
    while text != before:  # wrappers nest in any order
        before = text
        for pattern, kept in _WRAPPERS:
            text = pattern.sub(kept, text).strip()
    return " ".join(text.split())


def is_refusal(text: str) -> bool:
    """Whether the model says in this unwrapped ``text`` what it will not do. Quoted words, as of a sign, do not count."""
    return _REFUSAL.search(_QUOTED.sub("…", text).replace("’", "'")) is not None


def clean_stored_caption(text: str, source: str) -> str:
    """A stored caption from ``source`` as it would be stored today; empty for a refusal. Users' own texts stay."""
    if source in _NOT_MODELS or is_placeholder_source(source):
        return text
    if not source.startswith(BUILD_SOURCE_PREFIX):  # a model's name, or the name of a user's own CaptionSource
        return "" if _REFUSAL.match(unwrap_reply(text).replace("’", "'")) else text
    text = unwrap_reply(text)
    return "" if is_refusal(text) else text
