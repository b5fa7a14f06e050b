"""The values of ``caption_from`` for captions that a build made, and that it may therefore make again."""

BY_BUILD = "build:"
"""Followed by the name of the captioner, or as below."""
MEASURED = f"{BY_BUILD}measured"
GIVEN = f"{BY_BUILD}--caption"
UNANSWERED = " (the captioner failed)"
"""May follow these two."""


def is_stand_in(source: str) -> bool:
    """Whether a caption from ``source`` only stands in until a person or a model describes the sample."""
    return source.removesuffix(UNANSWERED) in (MEASURED, GIVEN)
