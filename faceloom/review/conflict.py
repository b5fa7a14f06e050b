"""The error with which the review server hands a choice back to the reviewer, instead of saving a decision."""

from faceloom.errors import UserError


class Conflict(UserError):
    """A request was not carried out, because the reviewer must know something first.

    Attributes:
        details: What the page needs besides the message. ``now`` is the text that somebody else has saved meanwhile.
            ``confirm`` is the label of a button that repeats the request as confirmed. ``spent`` says that the decision
            can no longer be undone. ``latest`` has the ``id`` and the description (``said``) of the newest decision.
    """

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message)
        self.details = details
