"""Interpret Ray's exceptions, and extract short messages from them."""

from ray.exceptions import ObjectLostError, RayTaskError

from faceloom.host.system_libraries import missing_library


def lost_object(error: BaseException) -> bool:
    """Return whether ``error`` means that an object was lost, as happens when the node that held it is gone."""
    cause = error.cause if isinstance(error, RayTaskError) else error
    return isinstance(cause, ObjectLostError)


def reason(error: BaseException) -> str:
    """Return the part of a Ray error that says what happened."""
    cause = error.cause if isinstance(error, RayTaskError) and error.cause else error

    # If a system library that OpenCV needs is missing, return advice on what to install instead.
    if library_message := missing_library(str(cause)):
        return library_message

    # The text may be a whole traceback. Prefer the message of its last `UserError`, and otherwise take its last line.
    lines = [line.strip() for line in str(cause).splitlines() if line.strip()]
    user_error_indices = [index for index, line in enumerate(lines) if "UserError: " in line]
    if user_error_indices:  # Keep the following lines too, because the advice may span several.
        return "\n".join(lines[user_error_indices[-1] :]).partition("UserError: ")[2]
    # Ray adds a paragraph about the common causes of any death.
    return lines[-1].partition(" Some common causes include")[0] if lines else type(cause).__name__
