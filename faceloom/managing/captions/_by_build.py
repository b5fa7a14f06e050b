"""The values of ``caption_from`` for captions that a build made, and that it may therefore make again."""

BUILD_SOURCE_PREFIX = "build:"
"""Followed by the name of the captioner, or as below."""
MEASURED = f"{BUILD_SOURCE_PREFIX}measured"
CAPTION_OPTION_SOURCE = f"{BUILD_SOURCE_PREFIX}--caption"
CAPTIONER_FAILED_SUFFIX = " (the captioner failed)"
"""May follow these two."""


def is_placeholder_source(source: str) -> bool:
    """Whether a caption from ``source`` only stands in until a person or a model describes the sample."""
    return source.removesuffix(CAPTIONER_FAILED_SUFFIX) in (MEASURED, CAPTION_OPTION_SOURCE)
