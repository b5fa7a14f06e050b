"""The three possible outcomes of curating a video: kept, rejected by a rule, or failed with an error."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Kept:
    """The outcome of a video that became a sample."""


@dataclass(frozen=True)
class Rejected:
    """The outcome of a video that failed a rule.

    Attributes:
        rule: The name of the rule.
        value: The value that the rule computed for the video.
        threshold: The minimum or maximum that the value violates.
    """

    rule: str
    value: float
    threshold: float


@dataclass(frozen=True)
class Failed:
    """The outcome of a video that could not be processed, so that no rule decided it.

    Attributes:
        stage: The step or the worker pool in which the error occurred.
        error: The class name of the exception, or the way in which a worker was lost, such as ``WorkerDied``.
        message: The error message.
    """

    stage: str
    error: str
    message: str


Outcome = Kept | Rejected | Failed
