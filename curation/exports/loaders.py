"""How other trainers read their data, and what they do with a row that is not in order: mostly they go on without a word.

All of this was read in their code: DiffSynth-Studio's ``UnifiedDataset``, VideoX-Fun's dataset classes and batch sampler, the
preprocessing of NeMo Automodel and of LTX-2, and the datasets of musubi-tuner, ai-toolkit and diffusion-pipe.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from faceloom.shards.schema import HEIGHT, WIDTH

_NO_TEXT = "uses it without a text"
_NAMED = "uses it with the file's name as its text"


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
    empty_caption: str = _NO_TEXT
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
    settings: Literal["", "musubi", "ai-toolkit", "diffusion-pipe"] = ""
    """Whose kind of configuration names its folders."""
    several_lengths: bool = False
    """Whether videos of several lengths are each trained on whole."""
    references: bool = False
    """Whether a row of its list may have ``references``: images, videos and audio that the prompt names."""


AT_START = "stops at its start"
ON_ROW = "stops when this row comes up"
# What pandas reads as a missing value, by its documentation.
_PANDAS = frozenset(
    ("", "#N/A", "#N/A N/A", "#NA", "-1.#IND", "-1.#QNAN", "-NaN", "-nan", "1.#IND", "1.#QNAN", "<NA>", "N/A", "NA")
) | {"NULL", "NaN", "None", "n/a", "nan", "null"}

DIFFSYNTH = Loader(
    broken=ON_ROW,
    short="uses fewer frames of it",
    short_control="pairs the video with fewer frames of it",
    short_sound="adds silence",
    lists=(".json", ".jsonl", ".csv"),
    absent=_PANDAS,
    several_lengths=True,  # a step takes one video, at its own length
)
_REPLACES = "puts another row in its place, and hangs if no row is valid"
_LATER = "puts another row in its place when it draws later frames"
VIDEOX = Loader(
    broken=_REPLACES,
    short="uses fewer frames of it, and of those in the same batch",
    short_control=_LATER,
    short_sound=_LATER,
    videos=frozenset(),
    lists=(".json", ".csv"),
    constants={"type": "video", "width": WIDTH, "height": HEIGHT},
    untyped="treats it as an image, and hangs when this row comes up",
    same_numbers=True,
    decord=True,
    own_buckets=True,
)
VIDEOX_CONTROLLED = replace(VIDEOX, untyped="treats it as an image, and drops it if width or height is missing")
VIDEOX_SPEECH = replace(VIDEOX_CONTROLLED, lists=(".json",))
NEMO = Loader(
    broken="leaves it out",
    short="uses fewer frames of it",
    no_caption=_NAMED,
    empty_caption=_NAMED,
    videos=frozenset({".mp4", ".avi", ".mov", ".mkv", ".webm"}),
    beside=".json",
    subfolders=True,
    spreads=True,
    own_buckets=True,
)
NEMO_TRIPLETS = Loader(
    broken="stops",
    short="repeats its last frame",
    short_control="repeats its last frame",
    lists=(".jsonl",),
    repeats="shows frames twice",
    one_shape=True,
)
MUSUBI = Loader(
    broken="stops",
    short="leaves it out",
    short_control="repeats its last frame",
    videos=frozenset({".mp4", ".webm", ".avi", ".mkv", ".mov", ".flv", ".wmv", ".m4v", ".mpg", ".mpeg"}),
    beside=".txt",
    settings="musubi",
    several_lengths=True,
)
_TWICE = "shows frames twice"
_PICTURE_ONLY = "trains on its frames alone"
_STILL = "trains on it as a sample of one frame"
MUSUBI_H3 = replace(
    MUSUBI,
    repeats=_TWICE,
    mute=_PICTURE_ONLY,
    short_sound="stops",
    audio_column="audio_path",
    references=True,
    sidecars=frozenset({".aac", ".flac", ".m4a", ".mp3", ".ogg", ".opus", ".wav"}),
)
LTX2 = Loader(
    broken="stops, or leaves it out",
    short="leaves it out, or crops it to a shorter bucket of any shape",
    short_control="leaves the row out, or pairs the video with fewer frames of it",
    short_sound="adds silence",
    videos=frozenset(),
    lists=(".json", ".jsonl", ".csv"),
    beside=".txt",  # not read; with it, the export's videos/ also serves the trainers that have no list
    absent=_PANDAS,
    any_rate=True,
    sideways=True,
    audio_column="audio",
    former_columns={"video": "media_path", "reference_video": "ref_media_path"},
    mute="leaves it out of a training with audio",
    ignores_start=True,
    several_lengths=True,
)
AI_TOOLKIT = Loader(
    broken="stops, or leaves it out",
    short="stretches it, too slow",
    no_caption=_NO_TEXT,
    videos=frozenset({".mp4", ".avi", ".mov", ".webm", ".mkv", ".wmv", ".m4v", ".flv"}),
    beside=".txt",
    subfolders=True,
    spreads=True,
    repeats="plays it too fast, or shows frames twice",
    images=_STILL,
    hides=True,
    settings="ai-toolkit",
    several_lengths=True,
)
AI_TOOLKIT_AUDIO = replace(
    AI_TOOLKIT, mute=_PICTURE_ONLY, short_sound="stretches it, out of sync and at a lower pitch", ignores_start=True
)
DIFFUSION_PIPE = Loader(
    broken="leaves it out",
    short="leaves it out, or puts it in a shorter bucket",
    videos=MUSUBI.videos | {".gif", ".ts", ".mts", ".3gp"},
    beside=".txt",
    repeats=_TWICE,
    counts_time=True,
    images=f"{_STILL} if it has a caption and a bucket",
    skips=frozenset({".txt", ".npz", ".json", ".parquet", ".bak", ".db"}),
    all_captions="captions.json",
    settings="diffusion-pipe",
    several_lengths=True,
)
DIFFUSION_PIPE_AUDIO = replace(DIFFUSION_PIPE, mute=_PICTURE_ONLY, short_sound="adds silence")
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
