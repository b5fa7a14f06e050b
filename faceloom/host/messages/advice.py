"""Form the advice that commands print, and suppress it for commands that another command runs.

Advice is any line of output that starts with ``note:``, ``try:``, ``see:`` or ``next:``. The last three are followed by
a command, and are formed only here.

An option such as ``--config lora`` may suit one command and not another. So a message that recommends a packaged
config, or options for another command, uses a :class:`Suggestion`, which always names its command.
``tests/cli/test_advice.py`` runs each of them. Suggestions that depend on the contents of a dataset are chosen in
``faceloom/splits/next_steps.py``.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum

from faceloom.host.messages.commands import format_command

_ADVICE_PREFIXES = ("note:", "try:", "see:", "next:")
_is_hidden = ContextVar("advice is hidden", default=False)


class Suggestion(Enum):
    """A command with options that a message recommends. Each value holds the command's name and then the options."""

    BUILD_WITH_MEDIAPIPE = ("build", "--config", "skyreels_a1_mediapipe")
    BUILD_WITHOUT_FLOW_OR_TOKENS = ("build", "--set", "flow.model=none", "--set", "face.encoder=none")
    ENCODE_FOR_LORA = ("encode", "--config", "lora", "--layer", "latents-first")
    ENCODE_FOR_PREVIEW = ("encode", "--config", "preview", "--layer", "latents-preview")
    TRAIN_FULL_MODEL = ("train", "--config", "skyreels_a1")
    TRAIN_PREVIEW = ("train", "--config", "preview")

    def format(self, *arguments: object) -> str:
        """Return the quoted shell command. ``arguments``, such as a dataset, come before the suggested options."""
        command, *options = self.value
        return format_command(command, *arguments, *options)


def format_next(command: str) -> str:
    """Return the line that names the command to run next."""
    return f"next: {command}"


def format_see(command: str) -> str:
    """Return the line that names a command for looking at the results."""
    return f"see:  {command}"


def format_try(benefit: str, command: str) -> list[str]:
    """Return two lines that suggest an alternative: what it would gain, and its command."""
    return [f"try:  {benefit}:", f"      {command}"]


@contextmanager
def hide_advice() -> Iterator[None]:
    """Make :func:`filter_advice` drop advice within the ``with`` block. Results, warnings and errors are still printed."""
    token = _is_hidden.set(True)
    try:
        yield
    finally:
        _is_hidden.reset(token)


def filter_advice(lines: Iterable[str]) -> Iterator[str]:
    """Yield the lines to print. Within :func:`hide_advice`, this omits advice and the indented lines that continue it."""
    is_advice = False
    for line in lines:
        is_advice = line.startswith(_ADVICE_PREFIXES) or (is_advice and line.startswith(" "))
        if not (is_advice and _is_hidden.get()):
            yield line
