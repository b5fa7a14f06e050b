"""Exceptions whose message is meant for the user."""


class UserError(Exception):
    """Incorrect use or bad input. The message should name both the input and the remedy.

    The command line prints the message without a traceback, and exits with code 2.
    """


class CheckFailed(Exception):
    """A check that the user requested, such as ``verify``, has failed.

    The command line prints the message and exits with code 1.
    """
