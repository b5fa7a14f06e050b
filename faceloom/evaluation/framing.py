"""Crop a generated video (the *result*) or its ground truth, so that their pixels can be compared.

Their aspect ratios can differ because the model sees a centre crop of a wide portrait, and pads a narrow one with black
bars.

A :class:`Footage` yields a video's frames each time it is iterated, by calling its ``read_frames``. A :class:`FaceTrack`
holds one face per frame, and its ``found`` says which frames show that face.
"""

from dataclasses import astuple, replace

import numpy as np

from faceloom.evaluation.footage import Footage
from faceloom.evaluation.track import FaceTrack

_MAX_BAR_LEVEL = 16
"""The highest mean pixel value, out of 255, of a black bar. The model generates the bars too, so they are not exactly
black.
"""
_MAX_BOX_OFFSET = 0.04
"""How far the sides of two face boxes may be apart for them to count as aligned, as a fraction of the face's size."""


def crop_to_same_shape(
    result: Footage, result_face: FaceTrack, truth: Footage, truth_face: FaceTrack
) -> tuple[Footage, Footage]:
    """Centre-crop one of two videos to the aspect ratio of the other, and return the result and the ground truth.

    A crop is accepted if it aligns the faces in the first frames, or else if it removes only black bars. If no crop
    does, both videos are returned unchanged.
    """
    # Each candidate is a pair (result, truth). In the first, the result is cropped, and in the second, the ground
    # truth. So ``candidates[i][i]`` is the video that candidate i has cropped.
    candidates = (_centre_crop(result, truth), truth), (result, _centre_crop(truth, result))

    # Prefer a crop that puts the two faces in the same place.
    for cropped_result, cropped_truth in candidates if result_face.found[0] and truth_face.found[0] else ():
        result_corners = _locate_face(result_face, result, cropped_result)
        truth_corners = _locate_face(truth_face, truth, cropped_truth)
        if (np.abs(result_corners - truth_corners) <= _MAX_BOX_OFFSET * (truth_corners[1] - truth_corners[0])).all():
            return cropped_result, cropped_truth

    # Otherwise, accept a crop if the pixels that it removes from the first frame are nearly black.
    for video_index, footage in enumerate((result, truth)):
        frame = next(iter(footage))
        cropped_frame = next(iter(candidates[video_index][video_index]))
        if frame.sum() - cropped_frame.sum() <= _MAX_BAR_LEVEL * (frame.size - cropped_frame.size):
            return candidates[video_index]
    return result, truth


def _centre_crop(footage: Footage, template: Footage) -> Footage:
    """Return the largest centre crop of ``footage`` that has the aspect ratio of ``template``."""
    scale = min(footage.width / template.width, footage.height / template.height)
    width = max(1, round(scale * template.width))
    height = max(1, round(scale * template.height))
    x = (footage.width - width) // 2
    y = (footage.height - height) // 2
    crop_slices = np.s_[y : y + height, x : x + width]
    return replace(footage, width=width, height=height, read_frames=lambda: (frame[crop_slices] for frame in footage))


def _locate_face(face: FaceTrack, footage: Footage, cropped: Footage) -> np.ndarray:
    """Return the corners ``[2, 2]`` of the face's box in frame 0, measured from the centre in fractions of the crop's
    size.
    """
    corners = np.reshape(astuple(face.box(0)), (2, 2)) - np.array([footage.width, footage.height]) / 2
    return np.asarray(corners / np.array([cropped.width, cropped.height]))
