"""How a trainer reads its data, and what it does with a row that is not in order: mostly it goes on without a word."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from faceloom.exports._targets.trainer import TrainerAdapter

AT_START = "stops at its start"
ON_ROW = "stops when this row comes up"
NO_TEXT_EFFECT = "uses it without a text"
REPEATED_FRAMES_EFFECT = "shows frames twice"
NO_AUDIO_EFFECT = "trains on its frames alone"
AS_STILL_EFFECT = "trains on it as a sample of one frame"
# What pandas reads as a missing value, by its documentation.
PANDAS_NA_VALUES = frozenset(
    ("", "#N/A", "#N/A N/A", "#NA", "-1.#IND", "-1.#QNAN", "-NaN", "-nan", "1.#IND", "1.#QNAN", "<NA>", "N/A", "NA")
) | {"NULL", "NaN", "None", "n/a", "nan", "null"}


@dataclass(frozen=True)
class Loader:
    """A trainer's loader. Texts about faulty rows go on after "the trainer"."""

    broken: str
    """For a row that lacks a field or a file, or whose file cannot be read."""
    short: str
    """For a video with too few frames."""
    short_control: str = ""
    """For a pose, face or control video with too few frames."""
    short_sound: str = ""
    no_caption: str = ""
    """For a row without a caption, if that is not as :attr:`broken`."""
    empty_caption: str = NO_TEXT_EFFECT
    videos: frozenset[str] = frozenset({".mp4", ".avi", ".mov", ".mkv", ".webm", ".flv", ".wmv", ".gif"})
    """Endings of the videos that it reads; empty if it reads any."""
    lists: tuple[str, ...] = ()
    """Endings of the lists that it reads. Without any, it takes every video of a folder."""
    beside: str = ""
    """Ending of the caption's file beside each video, if there is no list."""
    subfolders: bool = False
    """Whether it also takes the videos of subfolders."""
    absent: frozenset[str] = frozenset()
    """What it takes for an empty cell of a CSV file."""
    constants: Mapping[str, Any] = field(default_factory=dict)
    """Columns that are the same for all exported clips."""
    untyped: str = ""
    """For a row whose ``type`` is not that of ``constants``."""
    same_numbers: bool = False
    """Whether it takes the frames of poses, face and sound by the video's numbers, and stretches poses and reference to the
    video's shape. If not, it reads each file from its start, and cuts it to the trained shape."""
    spreads: bool = False
    """Whether it spreads the trained frames over the whole video."""
    repeats: str = ""
    """For a video with too few frames per second, if it resamples videos to the model's rate."""
    one_shape: bool = False
    """Whether all reference pictures must have one shape, because they decide that of the training."""
    decord: bool = False
    """Whether it reads videos with decord."""
    own_buckets: bool = False
    """Whether it takes any one size, but several only if they are the model's own."""
    any_rate: bool = False
    """Whether it tells the model the rate of each video."""
    counts_time: bool = False
    """Whether it resamples by the mean rate, and rounds the number of frames down."""
    strides: bool = False
    """Whether it takes every n-th frame of a faster video, with a whole n."""
    sideways: bool = False
    """Whether it ignores the tag that says how a video is turned."""
    mute: str = ""
    """For a video without audio, if it trains on the video's own track."""
    ignores_start: bool = False
    """Whether it reads the track from its first sample, even if the frames begin at another time."""
    audio_column: str = ""
    """Column of its list that may name an audio file, which it takes instead of the track."""
    former_columns: Mapping[str, str] = field(default_factory=dict)
    """Other names that it accepts, by column."""
    sidecars: frozenset[str] = frozenset()
    """Endings of audio files that it takes instead of the track, if they have the video's name."""
    images: str = ""
    """For an image among the videos, if it reads those."""
    skips: frozenset[str] | None = None
    """Endings of the files that it does not take for media, if it opens all others."""
    hides: bool = False
    """Whether it leaves out what is hidden, and ``_controls``."""
    all_captions: str = ""
    """Name of a file in the folder that has the captions of all videos, and displaces their own files."""
    settings: str = ""
    """Whose kind of configuration names its folders."""
    several_lengths: bool = False
    """Whether videos of several lengths are each trained on whole."""
    references: bool = False
    """Whether a row of its list may have ``references``: images, videos and audio that the prompt names."""
    _trainer: TrainerAdapter = field(default_factory=TrainerAdapter)


ANY = Loader(
    broken="may stop or leave it out",
    short="may leave it out or use fewer frames",
    short_control="may stop",
    short_sound="may lack audio at its end",
    beside=".json",
    subfolders=True,
    several_lengths=True,
)
"""For programs that are not known here."""
