"""The base class of a user's own layer of arrays. See docs/guides/features.md."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from faceloom.curation.measure.base import Measure

if TYPE_CHECKING:
    from faceloom.curation.measure.view import Window


class Layer(Measure):
    """A plug-in that computes arrays for each sample of a finished dataset, such as audio features or masks.

    :func:`faceloom.add` stores the arrays, and readers return the array ``features`` of a class ``Speech`` as the field
    ``speech.features``.

    The annotated attributes of a subclass are its settings. As in a :class:`Measure`, :meth:`load` loads the models once
    per worker, ``uses_gpu``, ``memory_gib`` and ``window_s`` declare what it needs, and ``name`` and ``revision``
    identify its results. A layer has no statistics or limits.
    """

    arrays: ClassVar[Mapping[str, tuple[str, tuple[int | Literal["frames"], ...], str]]] = {}
    """The type, the shape and the meaning of each array, by its name.

    The type is ``bool``, ``uint8``, ``int32``, ``int64``, ``float16``, ``bfloat16`` or ``float32``. The first four are
    stored with lossless compression.

    All samples have the same shape. Its first length may be ``"frames"``, which stands for ``window.length`` rows. The
    video of a short sample is padded with its last frame, and such an array with its last row.
    """
    _noun: ClassVar[str] = "layer"

    def __call__(self, window: "Window") -> Mapping[str, Any] | None:  # type: ignore[override]
        """Compute the arrays of one sample.

        Returns:
            An array or tensor for each name in :attr:`arrays`. Floats are rounded to the declared type. None skips the
            sample, and readers of these arrays then leave it out.
        """
        raise NotImplementedError(f"{type(self).__name__} has no __call__(self, window)")
