"""Define the configuration of a curation run.

Most sections are defined in the folder of the code that they configure, and :class:`CurationConfig` combines them.
Commands such as ``status`` load these settings, so the sections' modules import neither OpenCV, PyAV nor LiteRT. The
packaged measures are sections too, and import those libraries only in the functions that read frames or audio.

- Built-in measures have their own sections. *Added* measures come from ``--measure`` or the section ``measures``, and
  are either packaged with Faceloom or written by the user.
- A measure's *declaration* is what a dataset records about it, such as its statistics and limits, without its code.
- ``stored_settings.py`` converts these settings to and from a dataset's record.
"""

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Literal, Self

from pydantic import Field, PrivateAttr, field_validator

from faceloom.config import Section, values
from faceloom.curation.audio.config import VoiceConfig
from faceloom.curation.character.config import (
    BystanderConfig,
    CensusConfig,
    CharacterConfig,
    ContinuityConfig,
    IdentityCheckConfig,
)
from faceloom.curation.crop.config import CropConfig, ExportConfig
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.manifest.listing_config import ListingConfig
from faceloom.curation.manifest.sidecar_config import BesideConfig
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.hands import Hands
from faceloom.curation.measure.loading.own import (
    DeclaredMeasure,
    MeasureDeclaration,
    configure_measure,
    get_measure_name,
)
from faceloom.curation.measure.occlusion_config import OcclusionConfig
from faceloom.curation.measure.packaged import PACKAGED_MEASURES, PackagedMeasure, import_packaged_measure
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.measure.text import TextConfig
from faceloom.curation.motion.statistics import MotionConfig
from faceloom.curation.overlays.config import InsetConfig, OverlayConfig
from faceloom.curation.quality.config import QualityConfig
from faceloom.curation.selection.window import WindowConfig
from faceloom.curation.shots.config import EditConfig, ShotConfig
from faceloom.errors import UserError
from faceloom.landmarks.config import LandmarksConfig
from faceloom.runtime.pools.workers import PoolConfig
from faceloom.shards.schema import FRAMES
from faceloom.storage.transfers import StorageConfig
from faceloom.video.config import KEPT_MIB, SampleVideoConfig, VideoConfig
from faceloom.weights.own import WeightsConfig

DEFAULT_MEASURES = frozenset(name for name, row in PACKAGED_MEASURES.items() if row.is_default)
"""The packaged measures that a run has unless they are turned off."""
DEFAULT_SOUND: Mapping[str, Any] = {"own_turns": True, "fix_sync": True, "max_unfixed_ms": 120.0}
"""What a run does with audio unless ``sound.measure`` is turned off."""
_FAST_ENCODING = SampleVideoConfig.model_construct(set(), preset="ultrafast", crf=12, quick=True, constant_qp=True)
"""The default encoding of samples. It has the image quality of :data:`_RATE_FACTOR_ENCODING`, in less time.

The empty set says that the user has set none of these values.
"""
_RATE_FACTOR_ENCODING = SampleVideoConfig(preset="veryfast", crf=11, quick=True)
"""The defaults that go with a user's ``crf`` or ``preset``, so that those keep x264's usual meaning."""


class VideoPoolConfig(PoolConfig):
    """A pool of workers that decode footage, with the limits beyond which a worker is replaced."""

    cpus: float = Field(0.5, gt=0)
    """Number of CPUs that Ray reserves for each worker. Half a CPU is enough, because the face and flow pools share the
    CPUs, and a video is in only one pool at a time."""
    resources: dict[str, float] = Field(default_factory=dict)
    """Custom Ray resources that a node must provide to run workers of this pool, for example ``{face_node: 0.01}``."""
    gpus: float = Field(0.0, ge=0)
    """Number of GPUs that Ray reserves for each worker; 0.25 puts four workers on one GPU. The flow pool uses them for
    RAFT and SigLIP, and the face pool for measures that do not run in the ``run.measure`` pool."""
    memory_mib: int = Field(gt=0)
    """Limit on a worker's resident memory, in MiB. A worker that exceeds it abandons its video, and a video fails if
    this happens to it twice. Ray's shared object store does not count."""
    recycle_mib: int = Field(gt=0)
    """A worker whose resident memory exceeds this many MiB is restarted after its current video, because decoders and
    models leak memory."""
    recycle_clips: int = Field(1000, ge=1)
    """A worker is restarted after processing this many input videos or segments (the "clips" of the name)."""

    @property
    def needs(self) -> dict[str, float]:
        """The resources that Ray reserves for each worker."""
        return {**super().needs, **self.resources, **({"GPU": self.gpus} if self.gpus else {})}


class FacePoolConfig(VideoPoolConfig):
    """The workers that examine videos, from the source file to the sample's video."""

    deadline_s: float = Field(300.0, gt=0)
    deadline_s_per_gigapixel: float = Field(600.0, ge=0)
    """Seconds added to ``deadline_s`` for every 10⁹ pixels in the frames of a video or segment. One minute of 720p at
    25 fps has 1.4 × 10⁹ pixels."""
    memory_mib: int = Field(6144, gt=0)
    recycle_mib: int = Field(3072, gt=0)
    kept_mib: int = Field(KEPT_MIB, ge=0)
    """Size of the cache of decoded frames, in MiB. Frames that do not fit are decoded again. The analysed frames of one
    minute take 950 MiB at 720p and 2140 MiB at 1080p; any remaining space is used for the export."""


class FlowPoolConfig(VideoPoolConfig):
    """The workers that finish samples with optical flow and the aligned face. All samples have the same size."""

    deadline_s: float = Field(3600.0, gt=0)
    memory_mib: int = Field(16384, gt=0)
    recycle_mib: int = Field(12288, gt=0)

    @property
    def needs(self) -> dict[str, float]:
        """The resources that Ray reserves for each worker."""
        return {**super().needs, "GPU": self.gpus}


class MeasurePoolConfig(Section):
    """The workers that run measures on GPUs for all face workers: ``transcript``, ``words``, and yours with ``uses_gpu``."""

    gpus: float = Field(0.0, ge=0, le=1)
    """Fraction of a GPU that Ray reserves for each worker that runs `transcript`, `words` and other measures with
    `uses_gpu`. With 0, these measures run in the face workers. A build sets this automatically if it has GPUs and such
    measures."""
    workers: int = Field(0, ge=0)
    """Number of measure workers. With 0, as many are started as fit on the GPUs (or on a quarter of them if another
    pool uses GPUs) and into a quarter of the memory."""
    deadline_s: float = Field(300.0, gt=0)
    """Time limit for one window or chunk of audio, in seconds. A worker that exceeds it is killed, and the video fails
    if this happens twice."""


class RunConfig(Section):
    """The Ray run: its pools, its blocks, and how many videos are in progress at once."""

    face: FacePoolConfig = FacePoolConfig()
    flow: FlowPoolConfig = FlowPoolConfig()
    block_clips: int = Field(0, ge=0)
    """Number of manifest entries (input videos or segments, the "clips" of the name) per block. A block is committed as
    a unit, and its samples form one shard. With 0, it is 8 to 256, depending on the size of the manifest, so that the first
    samples are written soon. With ``video.piece_s``, a block also ends after the duration of 2 to 8 segments or, in a
    large dataset, after up to an hour of footage."""
    held_mib: int = Field(4096, ge=1)
    """Memory budget, in MiB, for samples that are in progress or waiting to be written. While it is used up, no new
    block starts. One block (on a cluster, two per node) may always run, however much memory it needs."""
    wait_s: float = Field(900.0, gt=0)
    """The run stops if a pool has work but no workers for this many seconds. The wait gives an autoscaler time to add
    nodes."""
    store_analysis: bool = True
    """Whether to store shots, faces, landmarks and the results of measures in the dataset's ``analysis`` folder.
    ``build --reuse`` and ``what-if`` use them."""
    measure: MeasurePoolConfig = MeasurePoolConfig()


class CopiesConfig(Section):
    """What becomes of proxies, re-uploads and other copies of the same footage."""

    keep: Literal["all", "best"] = "best"
    """Which of several duplicates to use. With ``best``, a sample is excluded from exports and training if the same
    footage exists in better quality, but it stays in the dataset. The commands search for duplicates with
    either value; after a ``Runner`` in Python, run ``faceloom copies``."""


class PeopleConfig(Section):
    """Who is in the footage."""

    find: bool = True
    """Whether to store an embedding of every face in the analysis, so that faces can be clustered by identity.
    Embeddings are biometric data. Requires ``run.store_analysis``. ``build`` clusters them automatically; after
    ``curate``, run ``faceloom people``."""
    model: Literal["dlib", "sface", "arcface"] = "dlib"
    """The face recognition model. ``dlib`` is downloaded automatically; for the others, you must supply the weights."""
    max_distance: float | None = Field(None, gt=0)
    """Maximum distance between the embeddings of two clusters of faces that count as the same person. The default is
    the model's own threshold."""
    photos: tuple[str, ...] = ()
    """The SHA-256 of each reference photo that the build was started with. It is set by ``--person``."""
    max_photo_distance: float | None = Field(None, gt=0)
    """A face is not tracked if its embedding is further than this from every reference photo. ``--person`` sets a
    generous threshold; with ``null``, everyone is tracked."""
    short_shots: bool = False
    """Whether to also identify the people in shots that are too short for a sample. ``--stills`` turns this on in a new
    build."""

    _faces: tuple[tuple[float, ...], ...] = PrivateAttr(())
    """The embeddings of the ``photos``, while a build has these. They are never stored."""

    @property
    def faces(self) -> tuple[tuple[float, ...], ...]:
        """The embeddings of the ``photos``, or none if :meth:`with_faces` has not provided them."""
        return self._faces

    def with_faces(self, faces: tuple[tuple[float, ...], ...]) -> Self:
        """Return a copy that carries the embeddings of the ``photos``, without saving them with the settings."""
        people = self.model_copy()
        people._faces = faces
        return people


class CurationConfig(Section):
    """The settings that ``faceloom build`` and ``faceloom curate`` read from ``--config`` and ``--set``."""

    part: ClassVar[str] = "curate"

    video: VideoConfig = VideoConfig()
    shots: ShotConfig = ShotConfig()
    continuity: ContinuityConfig = ContinuityConfig()
    edits: EditConfig = EditConfig()
    census: CensusConfig = CensusConfig()
    character: CharacterConfig = CharacterConfig()
    bystanders: BystanderConfig = BystanderConfig()
    inset: InsetConfig = InsetConfig()
    overlays: OverlayConfig = OverlayConfig()
    occlusion: OcclusionConfig = OcclusionConfig()
    text: TextConfig = TextConfig()
    identity_check: IdentityCheckConfig = IdentityCheckConfig()
    quality: QualityConfig = QualityConfig()
    copies: CopiesConfig = CopiesConfig()
    people: PeopleConfig = PeopleConfig()
    window: WindowConfig = WindowConfig()
    motion: MotionConfig = MotionConfig()
    landmarks: LandmarksConfig = LandmarksConfig()
    crop: CropConfig = CropConfig()
    export: ExportConfig = ExportConfig()
    voice: VoiceConfig = VoiceConfig()
    sound: SoundConfig = SoundConfig.model_construct(set(), measure=True, **DEFAULT_SOUND)
    listing: ListingConfig = ListingConfig()
    beside: BesideConfig = BesideConfig()
    weights: WeightsConfig = WeightsConfig()
    sample_video: SampleVideoConfig = _FAST_ENCODING
    flow: FlowConfig = FlowConfig()
    face: FaceConfig = FaceConfig()
    run: RunConfig = RunConfig()
    storage: StorageConfig = StorageConfig()
    measures: dict[str, dict[str, Any]] = Field({name: {} for name in sorted(DEFAULT_MEASURES)})
    """The added measures, each with its settings, as in ``measures.words.max_drawn=0.25``. ``--measure`` adds one too.
    To turn a measure off, set it to false, as in ``measures.cover=false``."""

    # The added measures, sorted by name. `with_measures` and `recorded_config` fill this in.
    _own: tuple[DeclaredMeasure, ...] = PrivateAttr(())

    @property
    def min_take_frames(self) -> int | None:
        """The setting ``window.min_take_frames``, or None if it is unset or has no effect."""
        # `export.seconds` asks for clips of a fixed duration for another trainer. These do not get the lower minimum.
        frames = None if self.export.seconds else self.window.min_take_frames
        return frames if frames and frames < self.window.min_frames else None

    def fit_to_take(self, duration_s: float) -> "CurationConfig":
        """Return the configuration for footage that lasts ``duration_s`` in total.

        For a *short take*, which is too short for a full sample, ``window.min_frames`` is lowered to
        ``window.min_take_frames`` if that applies. Otherwise the configuration is unchanged.
        """
        if not self.min_take_frames or duration_s >= (FRAMES - 1) / self.video.fps:
            return self
        return self.model_copy(update={"window": self.window.model_copy(update={"min_frames": self.min_take_frames})})

    @field_validator("sample_video", mode="before")
    @classmethod
    def _complete_encoding(cls, given: Any) -> Any:
        """Fill the keys that the raw section ``sample_video`` omits with the defaults for training samples.

        The defaults of :class:`SampleVideoConfig` itself are meant for videos that people watch, and are not used here.
        """
        if not isinstance(given, Mapping):
            return _FAST_ENCODING if given is None else given
        has_rate_factor = given.keys() & {"crf", "preset"} and "constant_qp" not in given
        return values(_RATE_FACTOR_ENCODING if has_rate_factor else _FAST_ENCODING) | dict(given)

    @field_validator("sound", mode="before")
    @classmethod
    def _complete_sound(cls, given: Any) -> Any:
        """Add :data:`DEFAULT_SOUND` to the raw section ``sound``, unless the section turns ``measure`` off.

        :class:`SoundConfig` refuses those settings while ``measure`` is off.
        """
        given = {} if given is None else given
        return {**DEFAULT_SOUND, **given} if isinstance(given, Mapping) and given.get("measure", True) else given

    @field_validator("occlusion", mode="before")
    @classmethod
    def _search_for_limited_hands(cls, given: Any) -> Any:
        """Turn ``hands`` on in the raw section ``occlusion`` if it has a limit on hands, which needs that search."""
        limit = given.get("max_hand_share") if isinstance(given, Mapping) else None
        return {"hands": True, **given} if isinstance(limit, int | float) and limit < 1 else given

    @field_validator("measures", mode="before")
    @classmethod
    def _normalise_measures(cls, given: Any) -> Any:
        """Drop the measures that are set to ``false`` from the raw section ``measures``, and replace null settings by
        ``{}``.
        """
        if not isinstance(given, Mapping):
            return given or {}
        return {name: settings or {} for name, settings in given.items() if settings is not False}


def get_builtin_measures(config: CurationConfig) -> dict[str, SoundConfig | Hands | TextConfig]:
    """Return the built-in measures by section name, in the order of their rules. Every ledger has their columns."""
    return {
        "sound": config.sound.with_weight_versions(config.weights),
        "occlusion": config.occlusion,
        "text": config.text,
    }


def own_measures(config: CurationConfig) -> tuple[DeclaredMeasure, ...]:
    """Return the measures that were added to ``config``, sorted by name, which is also the order of their rules."""
    return config._own


def list_pool_measures(config: CurationConfig) -> list[DeclaredMeasure]:
    """Return the added measures that run in the measure pool (separate workers on GPUs) instead of the face workers."""
    return [measure for measure in config._own if measure.uses_gpu and config.run.measure.gpus]


def declarations(config: CurationConfig | None) -> list[MeasureDeclaration]:
    """Return what a dataset records about each added measure, or an empty list if ``config`` is None."""
    return [] if config is None else [measure.declaration for measure in config._own]


def list_packaged_measures(config: CurationConfig) -> set[str]:
    """Return the names of the added measures that come with Faceloom, excluding a user's measure with such a name.

    A declaration's ``code`` holds the hashes of the user's code, so it is empty for a packaged measure.
    """
    return config.measures.keys() - {declaration.name for declaration in declarations(config) if declaration.code}


def import_packaged_measures(config: CurationConfig) -> dict[str, type[PackagedMeasure]]:
    """Return the classes of the added measures that come with Faceloom, by name."""
    return {name: import_packaged_measure(name) for name in list_packaged_measures(config) & PACKAGED_MEASURES.keys()}


def added_measures(
    settings: Mapping[str, Mapping[str, Any]], given: Sequence[str | Measure | type[Measure]]
) -> dict[str, Measure]:
    """Create the added measures with their settings, and return them by name.

    Args:
        settings: The settings of each measure, by name. A packaged measure is added if it is named here.
        given: The measures to add, as instances, classes, or strings in the format of ``--measure``.

    Raises:
        UserError: If an entry is not a measure, a setting is invalid, two measures have the same name, or ``settings``
            names a measure that is neither passed nor packaged.
    """
    measures: dict[str, Measure] = {}
    for measure_spec in given:
        measure = configure_measure(measure_spec, settings)
        if measures.setdefault(get_measure_name(measure), measure) is not measure:
            raise UserError(
                f'two measures are named {get_measure_name(measure)}; set a different name in each class: name = "…"'
            )

    hint = f" (loaded: {', '.join(measures)})" if measures else ""
    for name in sorted(settings.keys() - measures.keys()):
        if name not in PACKAGED_MEASURES:
            raise UserError(
                f"the settings or the dataset refer to the measure {name}, which is not loaded{hint}; add --measure "
                "FILE.py:CLASS, or in Python measures=[…]"
            )
        measures[name] = configure_measure(name, settings)
    return measures


def with_measures(config: CurationConfig, given: Sequence[str | Measure | type[Measure]] = ()) -> CurationConfig:
    """Return ``config`` with its added measures attached, ready for a run.

    Args:
        given: Measures to add besides the packaged ones that ``config`` names. See :func:`added_measures`.

    Raises:
        UserError: If a measure cannot be used.
    """
    # Keep the attached measures that have their code. One that was read from a dataset's record has only its
    # declaration, and is created again below.
    measures = {declared.declaration.name: declared for declared in config._own if declared.code is not None}
    settings = {name: config.measures[name] for name in measures}
    for name, measure in added_measures(
        {name: measure_settings for name, measure_settings in config.measures.items() if name not in measures}, given
    ).items():
        measures[name] = DeclaredMeasure.from_measure(measure.with_weight_versions(config.weights))
        settings[name] = values(measure)
        # A packaged measure has no code hashes. Record only the settings that its `model_dump` includes, so that a
        # setting that is declared with `exclude_if` stays out of the record until it is used.
        if not measures[name].declaration.code:
            settings[name] = {key: settings[name][key] for key in measure.model_dump()}
    return attach_measures(config, dict(sorted(settings.items())), [measures[name] for name in sorted(measures)])


def attach_measures(
    config: CurationConfig, settings: dict[str, dict[str, Any]], measures: Sequence[DeclaredMeasure]
) -> CurationConfig:
    """Return a copy of ``config`` with these added measures and their settings, or ``config`` itself if neither has any."""
    if not measures and not config._own:
        return config
    updated_config = config.model_copy(update={"measures": settings})
    updated_config._own = tuple(measures)
    return updated_config


def keep_weight_versions(config: CurationConfig, begun_weights: WeightsConfig) -> CurationConfig:
    """Return ``config`` with the weight versions that a dataset was begun with, except those that the user has set."""
    weights = begun_weights.model_copy(
        update={name: getattr(config.weights, name) for name in config.weights.model_fields_set}
    )
    if weights == config.weights:
        return config
    updated_config = config.model_copy(update={"weights": weights})
    updated_config._own = tuple(measure.with_versions(weights) for measure in config._own)
    return updated_config


def other_than_default(config: CurationConfig) -> dict[str, Any]:
    """Return the settings that differ from the defaults, nested as in a configuration file below ``curate:``."""
    tree = values(config)
    changes = diff_settings(values(type(config)()), tree)

    # Some defaults depend on other settings of their section: a `crf` selects other encoding defaults, and a limit on
    # hands turns `hands` on. Write those values out, so that loading the result gives the same configuration.
    changes |= {name: tree[name] for name in ("sample_video", "sound") if name in changes}
    if "max_hand_share" in changes.get("occlusion", {}):
        changes["occlusion"]["hands"] = config.occlusion.hands
    switches: dict[str, Any] = {name: {} for name in config.measures.keys() - DEFAULT_MEASURES}
    switches |= dict.fromkeys(DEFAULT_MEASURES - config.measures.keys(), False)
    if switches:
        changes["measures"] = dict(sorted((switches | changes.get("measures", {})).items()))
    return changes


def diff_settings(old_tree: Mapping[str, Any], new_tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries of the nested mapping ``new_tree`` that are missing from ``old_tree`` or differ from it."""
    changes: dict[str, Any] = {}
    for key, value in new_tree.items():
        if isinstance(value, Mapping):
            if nested_changes := diff_settings(old_tree.get(key, {}), value):
                changes[key] = nested_changes
        elif key not in old_tree or value != old_tree[key]:
            changes[key] = value
    return changes
