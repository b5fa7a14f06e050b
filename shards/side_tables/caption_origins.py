"""The values of the column ``caption_from`` that mark a caption as made by a build, which may therefore make it again.

That column names the *source* of each stored caption. A build's *captioner* is the vision-language model that
``faceloom build`` asks for captions.
"""

BUILD_SOURCE_PREFIX = "build:"
"""The prefix of all these values. It is followed by the name of the captioner, or by one of the endings below."""
MEASURED = f"{BUILD_SOURCE_PREFIX}measured"
"""The source of a sentence that a build generated from the sample's measurements."""
CAPTION_OPTION_SOURCE = f"{BUILD_SOURCE_PREFIX}--caption"
"""The source of a caption that comes from the build's option ``--caption``."""
CAPTIONER_FAILED_SUFFIX = " (the captioner failed)"
"""May be appended to :data:`MEASURED` or :data:`CAPTION_OPTION_SOURCE` if the captioner gave no caption."""


def is_placeholder_source(source: str) -> bool:
    """Return whether a caption from ``source`` is only a placeholder until a person or a model describes the sample."""
    return source.removesuffix(CAPTIONER_FAILED_SUFFIX) in (MEASURED, CAPTION_OPTION_SOURCE)
