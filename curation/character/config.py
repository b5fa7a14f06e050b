"""Settings for detecting faces, and for deciding whether a shot shows one and the same person."""

from typing import Any, Literal, Self

from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.landmarks.config import TILE_OVERLAP


class CensusConfig(Section):
    """Who is in the picture: a search for faces, ``fps`` times per second."""

    fps: float = Field(2.0, gt=0)
    """Number of frames per second on which face detection runs. The ``census`` settings control this sparse face
    detection."""
    detector: Literal["blazeface", "mtcnn", "both"] = "blazeface"
    """The face detector. ``blazeface`` detects faces that are at least 0.10 of the frame's height, which includes every
    face that counts as a second person unless the main face is below 0.26. ``mtcnn`` detects faces down to 0.04, but
    takes three times as long and loads torch in every worker. ``both`` runs MTCNN only if no face reaches
    ``small_main_share``; use it for full-body footage. These figures were measured with bench/filtering/census.py."""
    small_main_share: float = Field(0.26, gt=0, le=1)
    """With ``detector: both``, MTCNN runs if no face is at least this high, as a fraction of the frame's height. If the
    main face is smaller, a face that counts as a second person (``character.second_face_area`` 0.15) can be too small
    for BlazeFace."""
    tiles: int = Field(0, ge=0)
    """How BlazeFace searches for small faces. With 0, its full-range model runs on squares as large as the frame's
    shorter side. With 1 or more, its short-range model runs on this many tiles per side. Faces begin to count as a
    second person at 0.10 of the frame's height; 0 and 4 detect all faces of that size, and 3 detects two in three. 4
    takes 1.5 times as long as 0."""
    overlap: float = Field(TILE_OVERLAP, ge=0, lt=1)
    """Overlap between neighbouring tiles, as a fraction of a tile's side. If you set this without ``tiles``, then
    ``tiles`` is 4."""
    min_confidence: float = 0.5
    """Minimum BlazeFace score of a candidate face. Candidates with a lower score are discarded without verification."""
    mtcnn_min_share: float = Field(0.07, gt=0, le=1)
    """Height of the smallest face that MTCNN searches for, including hair and chin, as a fraction of the frame's
    height. With 0.05, it detects faces down to 0.03 and takes a third longer; with 0.1, it detects faces down to
    0.08."""
    mtcnn_min_confidence: float = Field(0.95, ge=0.7, le=1)
    """Minimum MTCNN score of a candidate face. Candidates with a lower score are discarded without verification."""
    verify_scale: float = Field(2.2, ge=1)
    """Size of the crop in which a candidate face is verified, as a multiple of its bounding box."""
    verify_min_px: int = Field(256, ge=1)
    """Minimum size of the crop in which a candidate face is verified, in pixels. Smaller crops are upscaled."""
    rest: bool = True
    """Whether to skip detection between the regular face detection frames while a tracked face stays in place.
    Landmarks are still fitted in every frame."""

    @model_validator(mode="before")
    @classmethod
    def _overlap_asks_for_tiles(cls, data: Any) -> Any:
        """Let ``tiles`` default to 4 if ``overlap`` is set."""
        return {"tiles": 4, **data} if isinstance(data, dict) and "overlap" in data else data

    @model_validator(mode="after")
    def _overlap_has_tiles(self) -> Self:
        """Refuse a non-default ``overlap`` together with ``tiles: 0``, where it would have no effect."""
        if self.tiles == 0 and self.overlap != TILE_OVERLAP:
            raise ValueError("overlap has no effect with tiles: 0; set tiles to 2 or more, or remove overlap")
        return self

    @property
    def searches_squares(self) -> bool:
        """Whether square regions are searched, which needs BlazeFace's full-range model."""
        return self.detector != "mtcnn" and self.tiles == 0


class CharacterConfig(Section):
    """When footage shows one character, large enough and for long enough."""

    each: bool = True
    """Whether to track every person in the frame, and give each a crop that excludes the others. If false, only
    the main person of each shot is tracked, and footage that shows a second person is rejected. In a split screen,
    only the main person's panel counts."""
    max_people: float = Field(9.0, ge=1)
    """Maximum number of people in a shot at once, counting only sufficiently large faces. A shot with more counts as a
    crowd, and is not analysed further."""
    silhouettes: bool = True
    """Whether crops also avoid people whose face is not visible, where possible."""
    max_silhouette_share: float | None = Field(0.1, ge=0, le=1)
    """Maximum fraction of a crop that the bounding boxes of other people may cover. Requires ``silhouettes``."""
    max_passer_share: float | None = Field(0.02, ge=0, le=1)
    """Maximum fraction of a crop that passers-by may cross. If it is set, every frame is searched for them, and crops
    avoid them where possible."""
    min_face_px: float = 76.0
    """Minimum median height of the face from forehead to chin, in pixels of the source video."""
    min_face_window_share: float = 0.15
    """Minimum height of the face, as a fraction of the smallest crop that ``crop.max_upscale`` allows. A full-body shot
    passes if the face is large enough in that crop. Every crop is tight enough for
    the face to reach this fraction."""
    max_face_frame_share: float = 0.85
    """Maximum fraction of the crop's height that the face may fill."""
    second_face_area: float = 0.15
    """A second face counts as a second person in the shot if its area is at least this fraction of the main face's
    area."""
    second_face_frame_share: float = 0.005
    """A second face also counts as a second person in the shot if its area is at least this fraction of the frame's
    area."""
    max_contested_share: float = 0.05
    """This has no effect with ``each``, where crops exclude other people. Otherwise it is the maximum
    fraction of the face detection frames (see ``census.fps``) that may show a second person. If more do, the parts that
    show that person are cut out (filter ``second_face``)."""
    max_contested_run: int = 2
    """Maximum number of consecutive face detection frames that may show a second person. If there are more, the parts
    that show that person are cut out."""
    min_found_share: float = 0.95
    """Minimum fraction of a window's frames in which the face must be tracked."""
    max_gap: int = Field(3, ge=0)
    """Maximum number of consecutive analysed frames in a window in which the face may be missing. Their landmarks are
    interpolated, and the frames are flagged."""


class BystanderConfig(Section):
    """When a second face counts as a picture or a mirror image. Both are judged over all census frames that show it."""

    min_looks: int = Field(6, ge=2)
    """Minimum number of face detection frames (see ``census.fps``) in which a second face must appear before it can be
    classified as a still image or a reflection; 6 frames are 3 s. A face that appears more briefly counts as a
    person."""
    max_still_move: float = 0.003
    """Maximum movement of a face that counts as a still image, such as a poster. It is measured at the face's centre,
    as a fraction of the frame's width. A face that moves more counts as a person."""
    max_still_activity: float = 0.03
    """Maximum change of expression in a face that counts as a still image, measured as the mean deviation of the
    blendshapes. Noise and compression cause up to 0.021 in a still face. In eight talking heads, the calmest 3 s
    without head movement scored 0.041."""
    allow_small: bool = True
    """Whether a still image of a face that is too small to count as a second person only moves the crop, as a real face
    of that size does, instead of causing a rejection."""
    allow_large: bool = True
    """Like ``allow_small``, but for a still image of any size. The still image itself never becomes a sample."""
    max_mirror_residual: float = Field(0.015, gt=0)
    """Maximum difference between a second face and the flipped main face for it to count as a reflection. It is the
    mean distance between the landmarks after the best similarity transform, in face widths. A reflection that is 56 px
    high scores 0.006. The same person at two different times scores 0.02 or more, and two people score 0.026 or more,
    with a median of 0.04."""
    max_moving_residual: float = Field(0.05, gt=0)
    """Like ``max_mirror_residual``, but for a face that also moves like a reflection of the main face."""
    min_mirror_correlation: float = Field(0.9, ge=0, le=1)
    """Minimum correlation between the movements of a second face and the main face for it to move like a reflection. It
    applies to the vertical movement, and to the horizontal movement with one direction reversed."""


class ContinuityConfig(Section):
    """The thresholds above which a jump of the face between two analysed frames counts as a cut."""

    max_turn_deg: float = 25.0
    """Maximum head rotation between two analysed frames, in degrees. A larger one counts as a jump. At 12 fps, 25
    degrees equal 300 degrees per second; the fastest turns of talking heads are 18 degrees per frame."""
    max_expression_ratio: float = 6.0
    """Maximum change of expression between two analysed frames (the summed changes of 51 blendshapes), as a multiple of
    the video's median change. A larger change counts as a jump if it also exceeds ``min_expression_leap``."""
    min_expression_leap: float = 8.0
    """Minimum change of expression that can count as a jump. In a calm video, a blink is 14 times the median change, so
    ``max_expression_ratio`` alone would treat it as a cut. However, a blink's change is only 5, and no change in
    talking heads exceeds 7.4."""
    max_shape_leap_cm: float = 0.45
    """Maximum change of the head's shape between two analysed frames: the mean distance between its rigid points in
    canonical space, in cm. It detects cuts from one person to another in front of the same backdrop. For one person,
    the change is at most 0.34. Between two people, the median is 0.62, and 5 of 6 cases exceed the default."""
    min_sudden_ratio: float = Field(2.5, ge=0)
    """A jump of the face ends a shot only if the image also changes more there than in nearby frames, because blur can
    make fast-moving faces jump too. This is the minimum change in any part of the image, as a multiple of its mean
    change in the two frames before and the two after. At jumps without a cut, the ratio is at most 2.4."""
    min_lasting_ratio: float = Field(2.0, ge=0)
    """Like ``min_sudden_ratio``, but for wipes and flashes, which last several frames. This is the minimum change of
    the whole image over 11 frames, as a multiple of its mean change over the 11 before and the 11 after. At jumps
    without a cut, the ratio is at most 1.7. Exceeding either of the two thresholds ends the shot."""


class IdentityCheckConfig(Section):
    """When a face counts as that of another person."""

    max_shift_cm: float | None = None
    """Maximum difference in head shape between the two halves of a window or shot: the mean distance between the rigid
    points, in cm, where both halves show a similar view of the head. It rarely distinguishes two people, so new builds
    turn this filter off."""
    model: Literal["none", "sface", "arcface"] = "none"
    """A face recognition model that also checks the identity, twice per second. You must supply its weights; see
    ``faceloom models list --json``."""
    min_similarity: float = Field(0.35, ge=-1, le=1)
    """Minimum cosine similarity between each face in a window and the median face of its shot. SFace's authors treat
    0.363 or more as the same person; for ArcFace within one video, 0.5 is usual. If ``model`` is not set, a new build
    uses the face embeddings that it computes to group people (``people.find``). Their similarities are rescaled to match
    SFace's, so the same threshold applies, and a failure rejects the whole shot."""
