"""Describe how a third-party trainer's data loader behaves, so that ``--check`` can predict what it does with a dataset.

Most trainers carry on silently when a row is faulty. A *row* is one entry of the trainer's list of clips, or one video
in its folder. An *effect* is a phrase that completes the sentence "the trainer ..." in the report of a fault.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from faceloom.exports.targets.trainer import TrainerAdapter

AT_START = "stops at start-up"
"""The effect of a fault that stops the trainer before it trains."""
ON_ROW = "stops when it reaches this row"
"""The effect of a fault that stops the trainer when it reaches the faulty row."""
NO_TEXT_EFFECT = "uses it without a caption"
REPEATED_FRAMES_EFFECT = "repeats frames"
NO_AUDIO_EFFECT = "trains on it without audio"
AS_STILL_EFFECT = "trains on it as a single-frame sample"
PANDAS_NA_VALUES = frozenset(
    ("", "#N/A", "#N/A N/A", "#NA", "-1.#IND", "-1.#QNAN", "-NaN", "-nan", "1.#IND", "1.#QNAN", "<NA>", "N/A", "NA")
) | {"NULL", "NaN", "None", "n/a", "nan", "null"}
"""The texts that pandas reads as a missing value, according to its documentation."""


@dataclass(frozen=True)
class Loader:
    """The behaviour of a trainer's data loader.

    The fields that are described as an *effect* complete the sentence "the trainer ...", as in "skips it".
    """

    on_broken_row: str
    """The effect of a row that lacks a field or a file, or whose file cannot be read."""
    on_short_video: str
    """The effect of a video with too few frames."""
    short_control: str = ""
    """The effect of a pose, face or control video with too few frames."""
    short_sound: str = ""
    """The effect of audio that is too short for its video."""
    no_caption: str = ""
    """The effect of a row without a caption. If it is empty, ``--check`` reports :attr:`on_broken_row` for a video without a
    caption file, :data:`ON_ROW` for a null caption in a list, and "skips it" for an image.
    """
    empty_caption: str = NO_TEXT_EFFECT
    """The effect of a caption that is present but empty."""
    videos: frozenset[str] = frozenset({".mp4", ".avi", ".mov", ".mkv", ".webm", ".flv", ".wmv", ".gif"})
    """The file extensions of the videos that the trainer reads. It is empty if the trainer accepts any extension."""
    lists: tuple[str, ...] = ()
    """The file extensions of the lists of clips that the trainer reads. If it is empty, the trainer reads every video
    in a folder, or the per-bucket lists of ``TrainerAdapter.bucket_lists``.
    """
    caption_suffix: str = ""
    """The extension of the caption file next to each video. It is empty if there are no such files."""
    subfolders: bool = False
    """Whether the trainer also reads the videos in subfolders."""
    absent: frozenset[str] = frozenset()
    """The texts that the trainer treats as a missing value in a CSV file."""
    constants: Mapping[str, Any] = field(default_factory=dict)
    """Further columns of the list, with their values. Exports replace ``width`` and ``height`` with each clip's own."""
    on_wrong_type: str = ""
    """The effect of a row whose ``type`` column differs from the one in ``constants``."""
    same_numbers: bool = False
    """Whether the trainer reads pose, face and audio at the frame indices that it drew for the video.

    Such a trainer also stretches the pose video and the reference image to the video's aspect ratio. Other trainers
    read each file from its start, and crop it to the trained aspect ratio.
    """
    spreads: bool = False
    """Whether the trainer spreads the frames that it samples over the whole video, which speeds up a video that is too
    long.
    """
    on_low_fps: str = ""
    """The effect of a video whose frame rate is too low. It is empty unless the trainer resamples videos to the model's
    rate.
    """
    one_shape: bool = False
    """Whether all reference images must have the same aspect ratio, because they determine the one that is trained."""
    decord: bool = False
    """Whether the trainer decodes videos with the decord package."""
    own_buckets: bool = False
    """Whether the trainer accepts any single size, but several sizes only if they belong to one of the model's presets."""
    any_rate: bool = False
    """Whether the trainer passes each video's frame rate to the model, so that any rate is acceptable."""
    counts_time: bool = False
    """Whether the trainer resamples a video by its mean frame rate, and rounds the resulting frame count down."""
    strides: bool = False
    """Whether the trainer takes every n-th frame of a video with a higher frame rate, where n is an integer."""
    sideways: bool = False
    """Whether the trainer ignores a video's rotation tag."""
    on_missing_audio: str = ""
    """The effect of a video without audio. It is empty unless the trainer trains on the video's own audio track."""
    ignores_start: bool = False
    """Whether the trainer reads the audio track from its first sample, even if the frames start at a different time."""
    audio_column: str = ""
    """The list column that may name an audio file, which the trainer then uses instead of the video's track."""
    former_columns: Mapping[str, str] = field(default_factory=dict)
    """Maps a column to an older name for it that the trainer also accepts."""
    sidecars: frozenset[str] = frozenset()
    """The extensions of audio files that the trainer uses instead of the video's track, if they have the video's name."""
    images: str = ""
    """The effect of an image among the videos. It is empty if the trainer does not read images there."""
    skips: frozenset[str] | None = None
    """For a trainer that tries to open every file as media, the extensions that it skips. It is None for other trainers."""
    skips_hidden: bool = False
    """Whether the trainer skips hidden files and folders, and those named ``_controls``."""
    all_captions: str = ""
    """The name of a file in the video folder that holds all captions, and overrides the per-video caption files."""
    settings: str = ""
    """The name of the trainer whose configuration format lists the data folders. It is empty if there is no such
    configuration.
    """
    several_lengths: bool = False
    """Whether the trainer can mix videos of different lengths, and trains on each at its full length."""
    draws_windows: bool = False
    """Whether the trainer draws a fixed number of frames from a random position in each video, so that it can use takes."""
    on_unaligned_face: str = ""
    """The effect of a video whose face is not aligned. It is empty unless the trainer expects aligned videos."""
    references: bool = False
    """Whether a row may have a ``references`` column, with images, videos and audio that the prompt refers to."""
    trainer: TrainerAdapter = field(default_factory=TrainerAdapter)
    """The hooks for the behaviour that these fields cannot express."""


ANY = Loader(
    on_broken_row="may stop or skip it",
    on_short_video="may skip it or use fewer frames",
    short_control="may stop",
    short_sound="may have no audio for its last frames",
    caption_suffix=".json",
    subfolders=True,
    several_lengths=True,
)
"""The behaviour that is assumed for a trainer that Faceloom does not know."""
