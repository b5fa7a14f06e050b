"""The table of all metrics, with their names, units, ideal values and meanings."""

from dataclasses import dataclass
from typing import Literal

Mode = Literal["legacy", "v2", "truth"]
"""A group of metrics.

``v2`` follows the description in SkyReels-A1's paper, ``legacy`` reproduces its scripts, and ``truth`` compares with a
ground-truth video.
"""


@dataclass(frozen=True)
class Metric:
    """The description of one metric.

    Attributes:
        better: Which direction is better.
        ideal: The value of a video that is compared with itself, or None if there is no such fixed, finite value.
        needs: The model files that the user must supply, by their names in ``faceloom/weights/models.toml``.
        published: SkyReels-A1's value in Table 1 of its paper.
        pooled: Whether the metric is computed once over all videos together, instead of per video.
    """

    name: str
    mode: Mode
    unit: str
    better: Literal["lower", "higher"]
    ideal: float | None
    meaning: str
    needs: tuple[str, ...] = ()
    published: float | None = None
    pooled: bool = False


_LOWER: Literal["lower"] = "lower"
_HIGHER: Literal["higher"] = "higher"

_ALL_METRICS = (
    Metric("expression", "v2", "0..1", _LOWER, 0.0, "mean L1 distance of 51 blendshapes to the driving video"),
    Metric("yaw_deg", "v2", "deg", _LOWER, 0.0, "mean |Δyaw| to the driving video"),
    Metric("pitch_deg", "v2", "deg", _LOWER, 0.0, "mean |Δpitch| to the driving video"),
    Metric("roll_deg", "v2", "deg", _LOWER, 0.0, "mean |Δroll| to the driving video"),
    Metric("pose_deg", "v2", "deg", _LOWER, 0.0, "mean angle between the head rotations in result and driving video"),
    Metric("relative_yaw_deg", "v2", "deg", _LOWER, 0.0, "mean |Δyaw| of the head rotations since the first frame"),
    Metric("relative_pitch_deg", "v2", "deg", _LOWER, 0.0, "mean |Δpitch| of the head rotations since the first frame"),
    Metric("relative_roll_deg", "v2", "deg", _LOWER, 0.0, "mean |Δroll| of the head rotations since the first frame"),
    Metric(
        "relative_pose_deg", "v2", "deg", _LOWER, 0.0, "mean angle between the head rotations since the first frame"
    ),
    Metric("lip_gap_correlation", "v2", "-1..1", _HIGHER, 1.0, "Pearson correlation with the driving video's lip gap"),
    Metric("flicker", "v2", "levels", _LOWER, None, "brightness change in the face that motion does not explain"),
    Metric("flicker_excess", "v2", "levels", _LOWER, 0.0, "the result's flicker minus that of the driving video"),
    Metric("identity_distance", "v2", "", _LOWER, 0.0, "mean distance of dlib's face embeddings to the reference"),
    Metric(
        "facesim_arc",
        "v2",
        "-1..1",
        _HIGHER,
        1.0,
        "mean cosine of ArcFace embeddings with the reference",
        needs=("arcface",),
    ),
    Metric(
        "facesim_cur",
        "v2",
        "-1..1",
        _HIGHER,
        1.0,
        "mean cosine of CurricularFace embeddings with the reference",
        needs=("curricularface",),
    ),
    Metric(
        "face_fid",
        "v2",
        "",
        _LOWER,
        0.0,
        "Fréchet distance between the faces of all results and real faces, by torchvision's Inception v3; not comparable "
        "with pytorch-fid or SkyReels-A1's Table 1",
        needs=("inception",),
        pooled=True,
    ),
    Metric("truth_mae", "truth", "levels", _LOWER, 0.0, "mean absolute pixel error against the ground truth"),
    Metric("truth_psnr_db", "truth", "dB", _HIGHER, None, "peak signal-to-noise ratio against the ground truth"),
    Metric("truth_ssim", "truth", "-1..1", _HIGHER, 1.0, "structural similarity with the ground truth"),
    Metric("truth_expression", "truth", "0..1", _LOWER, 0.0, "mean L1 distance of 51 blendshapes to the ground truth"),
    Metric("truth_pose_deg", "truth", "deg", _LOWER, 0.0, "mean angle between head rotation and ground truth"),
    Metric("truth_lip_gap_correlation", "truth", "-1..1", _HIGHER, 1.0, "Pearson correlation with the true lip gap"),
    Metric(
        "legacy_facesim_arc",
        "legacy",
        "0..1",
        _HIGHER,
        1.0,
        "FaceSim-Arc as SkyReels-A1's script computes it",
        needs=("scrfd", "arcface"),
        published=0.7196,
    ),
    Metric(
        "legacy_facesim_cur",
        "legacy",
        "0..1",
        _HIGHER,
        1.0,
        "FaceSim-Cur as SkyReels-A1's script computes it",
        needs=("scrfd", "curricularface"),
        published=0.7314,
    ),
    Metric(
        "legacy_fid",
        "legacy",
        "",
        _LOWER,
        0.0,
        "what SkyReels-A1's script calls FID: squared distance of two features of torchvision's Inception v3",
        needs=("scrfd", "inception"),
        published=59.69,
    ),
    Metric(
        "legacy_expression",
        "legacy",
        "",
        _LOWER,
        0.0,
        "distance of five facial key points to those of the most similar driving frame",
        needs=("scrfd",),
        published=0.0363,
    ),
    Metric(
        "legacy_pose",
        "legacy",
        "",
        _LOWER,
        0.0,
        "distance of OpenPose's key points to those of the most similar driving frame",
        needs=("openpose-body",),
        published=0.8245,
    ),
)
METRICS: dict[str, Metric] = {metric.name: metric for metric in _ALL_METRICS}
"""All metrics, keyed by name."""
