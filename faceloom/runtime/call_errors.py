"""Interpret the errors of calls to workers and tasks, on Ray and on the local executor."""

import sys

from faceloom.host.system_libraries import missing_library
from faceloom.runtime.lazy_ray import ray


class LocalCallError(Exception):
    """The failure of a call on the local executor.

    Attributes:
        cause: The exception that the call raised, or None if its worker has died or did not start.
        actor_init_failed: Whether the worker failed in its constructor.
    """

    def __init__(self, message: str, cause: Exception | None = None, *, actor_init_failed: bool = False) -> None:
        super().__init__(message)
        self.cause = cause
        self.actor_init_failed = actor_init_failed


def list_call_errors() -> tuple[type[Exception], ...]:
    """Return the classes of the errors that a failed call raises, for an ``except`` clause."""
    return (LocalCallError, ray.exceptions.RayError) if "ray" in sys.modules else (LocalCallError,)


def find_cause(error: BaseException) -> BaseException | None:
    """Return the exception that a failed call has raised, or None if it has failed otherwise, as by a crash."""
    if isinstance(error, LocalCallError):
        return error.cause
    return (getattr(error, "cause", None) or error) if _is_ray_error(error, "RayTaskError") else None


def lost_object(error: BaseException) -> bool:
    """Return whether ``error`` means that an object was lost, as happens when the node that held it is gone."""
    return _is_ray_error(find_cause(error) or error, "ObjectLostError")


def is_unreachable(error: BaseException) -> bool:
    """Return whether the connection to a worker broke, and Ray does not know yet whether it is dead."""
    return _is_ray_error(error, "ActorUnavailableError")


def has_died(error: BaseException) -> bool:
    """Return whether a call failed because its worker has died or did not start."""
    return error.cause is None if isinstance(error, LocalCallError) else _is_ray_error(error, "RayActorError")


def _is_ray_error(error: BaseException, name: str) -> bool:
    """Return whether ``error`` belongs to Ray's exception class with this name, without importing Ray."""
    return "ray" in sys.modules and isinstance(error, getattr(ray.exceptions, name))


def reason(error: BaseException) -> str:
    """Return the part of a call's error that says what happened."""
    cause = find_cause(error) or error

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
