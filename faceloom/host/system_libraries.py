"""Recognise missing system libraries that OpenCV needs, which slim container images lack."""

import re

DEBIAN_PACKAGES = "libgl1 libglib2.0-0"
"""The Debian and Ubuntu packages that provide the libraries that OpenCV needs."""

# The dynamic loader's message, as it appears in an ImportError.
_MISSING_LIBRARY_MESSAGE = re.compile(
    r"\b(lib(?:GL|GLX|GLdispatch|glib-2\.0|gthread-2\.0)\.so[.\d]*): cannot open shared"
)


def missing_library(text: str) -> str | None:
    """Return advice on what to install if an error's text says that one of OpenCV's system libraries is missing, else
    None.
    """
    match = _MISSING_LIBRARY_MESSAGE.search(text)
    if match is None:
        return None
    return (
        f"the system library {match[1]}, which OpenCV needs, is missing; on Debian and Ubuntu, install it with: "
        f"apt-get install {DEBIAN_PACKAGES}"
    )
