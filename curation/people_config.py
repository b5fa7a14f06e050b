"""Settings for clustering the faces in the footage by identity."""

from typing import Literal, Self

from pydantic import Field, PrivateAttr

from faceloom.config import Section


class PeopleConfig(Section):
    """Who is in the footage."""

    find: bool = True
    """Whether to store an embedding of every face in the analysis, so that faces can be clustered by identity.
    Embeddings are biometric data. Requires ``run.store_analysis``. ``build`` clusters them automatically; after
    ``curate``, run ``faceloom people``."""
    model: Literal["dlib", "sface", "arcface"] = "dlib"
    """The face recognition model. ``dlib`` is downloaded automatically; for the others, you must supply the weights."""
    max_distance: float | None = Field(None, gt=0)
    """Maximum distance between the embeddings of two clusters of faces that count as the same person. The default is
    the model's own threshold."""
    photos: tuple[str, ...] = ()
    """The SHA-256 of each reference photo that the build was started with. It is set by ``--person``."""
    max_photo_distance: float | None = Field(None, gt=0)
    """A face is not tracked if its embedding is further than this from every reference photo. ``--person`` sets a
    generous threshold; with ``null``, everyone is tracked."""
    short_shots: bool = False
    """Whether to also identify the people in shots that are too short for a sample. ``--stills`` turns this on in a new
    build."""

    _faces: tuple[tuple[float, ...], ...] = PrivateAttr(())
    """The embeddings of the ``photos``, while a build has these. They are never stored."""

    @property
    def faces(self) -> tuple[tuple[float, ...], ...]:
        """The embeddings of the ``photos``, or none if :meth:`with_faces` has not provided them."""
        return self._faces

    def with_faces(self, faces: tuple[tuple[float, ...], ...]) -> Self:
        """Return a copy that carries the embeddings of the ``photos``, without saving them with the settings."""
        people = self.model_copy()
        people._faces = faces  # noqa: SLF001
        return people
