"""Restore a clip's landmark *record*, the landmarks of its face in every frame, from the arrays stored in a dataset."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from faceloom.landmarks.record import LandmarkRecord, dequantise
from faceloom.landmarks.smirk.motion import SmirkMotion


def record_of(sample: Mapping[str, Any]) -> LandmarkRecord:
    """Return the landmark record of a sample, without the padding frames that only repeat its last frame.

    ``sample`` maps the names of the sample's fields to their decoded values. A *sample* is a training clip of 49 frames,
    of which the first ``n_valid`` are real. The landmarks are stored as uint16, normalised to the source video's frame
    (``source_wh`` px) and not to the sample's crop. ``found`` says in which frames the face was detected.
    """
    meta = sample["meta.json"]
    valid_frames = slice(meta["n_valid"])
    width, height = meta["source_wh"]
    smirk = None

    # Only datasets that were made with the SMIRK backend have these parameters of the FLAME head model. The shape is
    # the same for all frames.
    if "smirk.npy" in sample:
        smirk = SmirkMotion(
            sample["smirk.npy"][valid_frames], sample["smirk_shape.npy"], sample["smirk_crop.npy"][valid_frames]
        )
    return LandmarkRecord(
        points=dequantise(sample["landmarks.u16.npy"][valid_frames]),
        blendshapes=sample["blendshapes.npy"][valid_frames].astype(np.float32),
        pose=sample["pose.npy"][valid_frames],
        found=np.array(meta["found"][valid_frames]),
        width=width,
        height=height,
        smirk=smirk,
    )
