"""Settings for clustering the faces in the footage by identity."""

from typing import Literal

from pydantic import Field, PrivateAttr

from faceloom.config import Section


class PeopleConfig(Section):
    """Who is in the footage."""

    find: bool = False
    """Store an embedding of every face in the analysis, and sort the faces into people. Embeddings are biometric data. It
    needs ``run.store_analysis``. A build sorts them by itself; after ``curate``, run ``faceloom people``."""
    model: Literal["dlib", "sface", "arcface"] = "dlib"
    """The recognition network. ``dlib`` is downloaded; you must supply the file of the others."""
    max_distance: float | None = Field(None, gt=0)
    """Groups of faces are one person if their embeddings are at most this far apart. By default, the network's own limit."""
    strict: bool = Field(False, exclude_if=lambda strict: not strict)
    """Only a sure match joins the faces of two sources, with a limit that falls where many people look alike. Other matches
    get ids of their own, and review offers them."""
    photos: tuple[str, ...] = Field((), exclude_if=lambda photos: not photos)
    """The sha256 of each photo that a build was begun with. ``--person`` sets it."""
    max_photo_distance: float | None = Field(None, gt=0, exclude_if=lambda distance: distance is None)
    """A face that is further from all of these photos is not followed. ``--person`` sets a generous limit; with ``null``,
    the build follows everybody."""
    short_shots: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """Also find the people in shots that are too short for a clip. ``--stills`` sets it in a new build."""

    _faces: tuple[tuple[float, ...], ...] = PrivateAttr(())
    """The embeddings of the ``photos``, while a build has these. They are never stored."""
