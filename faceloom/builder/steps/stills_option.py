"""Validate the option ``--stills``, and restore its value from earlier runs.

The option is the number of stills per person. The export checks whether its trainer accepts them.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from faceloom.builder.person.query import suggest_new_build
from faceloom.builder.request import BuildRequest
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.shards.decisions.stills import STILLS_NAME, get_stills_per_person, read_stills
from faceloom.shards.format.inventory import has_file

MAX_STILLS_PER_PERSON = 1000
"""The largest valid value of ``--stills``."""


def validate_stills_option(request: BuildRequest, config: CurationConfig) -> None:
    """Raise :class:`UserError` if ``--stills`` is out of range, or conflicts with a setting."""
    stills = request.stills
    if stills is not None and (type(stills) is not int or not 0 <= stills <= MAX_STILLS_PER_PERSON):
        raise UserError(f"--stills {stills!r}: pass the number of images per person, from 0 to {MAX_STILLS_PER_PERSON}")
    if not stills:
        return

    # Stills are chosen per person and from the stored analysis of the faces. A dataset that has been begun already has
    # stored settings, so the remedy is then a new build.
    for name, is_on in {"people.find": config.people.find, "run.store_analysis": config.run.store_analysis}.items():
        if not is_on:
            remedy = (
                "keep that setting enabled" if request.read_stored_settings() is None else suggest_new_build(request)
            )
            raise UserError(f"--stills needs {name}=true; {remedy}")


def restore_stills_option(request: BuildRequest, reused: Sequence[Path], *, is_begun: bool) -> BuildRequest:
    """Return ``request`` with ``stills`` filled in, if it was not passed.

    The value is that of the build's last run, or else the largest among the ``reused`` datasets. A value of 0 becomes
    None unless the dataset already has a table of stills.

    Args:
        is_begun: Whether the build's dataset already exists.
    """
    if is_begun and has_file(request.dataset, STILLS_NAME):
        stored_count = get_stills_per_person(read_stills(request.dataset))
        return replace(request, stills=stored_count if request.stills is None else request.stills)
    if request.stills is None:
        counts = (get_stills_per_person(read_stills(dataset)) for dataset in reused if has_file(dataset, STILLS_NAME))
        return replace(request, stills=max(counts, default=0) or None)
    return replace(request, stills=request.stills or None)  # There are no stills that 0 could turn off.
