"""The base class of a user's own layer of arrays. See docs/guides/features.md."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from faceloom.curation.measure.base import Measure

if TYPE_CHECKING:
    from faceloom.curation.measure.view import Window


class Layer(Measure):
    """A plug-in that computes arrays for each sample of a finished dataset, such as audio features or masks.

    A subclass declares the dtype, shape and description of each array in ``arrays``, and computes them in ``__call__``
    from a :class:`Window`, which provides the sample's frames, landmarks and audio::

        class Colour(Layer):
            arrays = {"rgb": ("float32", ("frames", 3), "mean colour of each frame")}

            def __call__(self, window):
                return {"rgb": window.frames(per_s=None).mean(axis=(1, 2))}

    ``faceloom.add("talks", [Colour])`` stores the arrays, and readers then return them as the field ``colour.rgb``.

    The dtype is ``bool``, ``uint8``, ``int32``, ``int64``, ``float16``, ``bfloat16`` or ``float32``; the first four are
    compressed losslessly. The shape must be the same for all samples. If its first dimension is ``"frames"``, return
    ``window.length`` rows; for a short sample, the array is then padded with its last row, like the video.

    The annotated attributes of a subclass are its settings. As in a :class:`Measure`, :meth:`load` runs once per worker,
    and its result, such as a model, is available as ``self.loaded``. ``uses_gpu``, ``memory_gib`` and ``window_s`` (the
    time limit per sample) declare the resources that the layer needs, and ``name`` and ``revision`` identify its
    results. Unlike a measure, a layer has no statistics or thresholds.
    """

    arrays: ClassVar[Mapping[str, tuple[str, tuple[int | Literal["frames"], ...], str]]] = {}
    """The dtype, shape and description of each array, by its name."""
    plugin_noun: ClassVar[str] = "layer"

    def __call__(self, window: "Window") -> Mapping[str, Any] | None:  # type: ignore[override]
        """Compute the arrays of one sample.

        Returns:
            An array or tensor for each name in :attr:`arrays`. Floats are rounded to the declared type. None skips the
            sample, and readers of these arrays then leave it out.
        """
        raise NotImplementedError(f"{type(self).__name__} has no __call__(self, window)")
