"""The settings for telling people apart."""

from typing import Literal

from pydantic import Field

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
