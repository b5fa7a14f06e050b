"""How much the person in a result looks like the reference, according to recognition networks that the user supplies."""

from collections.abc import Sequence
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from faceloom.evaluation.footage import Frame
from faceloom.evaluation.measure import Measure


class Embedder(Protocol):
    """ArcFace (:mod:`faceloom.curation._vision.recognition`) or CurricularFace (:mod:`faceloom.evaluation.curricular`)."""

    def embed_aligned(self, aligned: Frame) -> NDArray[np.float32]:
        """The embedding ``[D]``, of length 1, of an aligned face uint8 RGB ``[112, 112, 3]``."""
        ...


def face_similarity(network: Embedder, reference: Frame | None, faces: Sequence[Frame], looked_at: int) -> Measure:
    """The mean cosine between the embedding of ``reference`` and those of ``faces``, -1 to 1.

    ``looked_at`` is the number of frames in which faces were searched. Unlike :func:`faceloom.evaluation.legacy.similarity`,
    negative cosines are not raised to 0.
    """
    if reference is None:
        return Measure(None, 0, looked_at, reason="the reference shows no face")
    if not faces:
        return Measure(None, 0, looked_at, reason="no frame of the result shows a face")
    person = network.embed_aligned(reference)
    cosines = [float(person @ network.embed_aligned(face)) for face in faces]
    return Measure(float(np.mean(cosines)), len(faces), looked_at)
