"""The configuration of a curation run. Each section lives beside the function it configures."""

import difflib
import math
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from pydantic import Field, PrivateAttr, ValidationError, field_validator

from faceloom._history import CURRENT_FIX_LEVEL, FORMER_SETTINGS
from faceloom.config import Section, _packaged_settings, leaves, load, values
from faceloom.curation._analyse.config import AnalysisConfig
from faceloom.curation._audio.finding import VoiceConfig
from faceloom.curation._copies import CopiesConfig
from faceloom.curation._overlays.insets import InsetConfig
from faceloom.curation._overlays.overlays import OverlayConfig
from faceloom.curation._people import PeopleConfig
from faceloom.curation._quality.quality import QualityConfig
from faceloom.curation._select.window import WindowConfig
from faceloom.curation._shots.edits import EditConfig
from faceloom.curation._shots.shots import ShotConfig
from faceloom.curation.character._bystanders import BystanderConfig
from faceloom.curation.character._character import CharacterConfig
from faceloom.curation.character._continuity import ContinuityConfig
from faceloom.curation.character._faces import CensusConfig
from faceloom.curation.character._identity import IdentityCheckConfig
from faceloom.curation.crop._crop import CropConfig
from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.face_tokens._face_tokens import FaceConfig
from faceloom.curation.flow._flow import FlowConfig
from faceloom.curation.footage.sample_video import SampleVideoConfig
from faceloom.curation.footage.video import KEPT_MIB, VideoConfig
from faceloom.curation.manifest._beside import BesideConfig
from faceloom.curation.manifest._listing import ListingConfig
from faceloom.curation.measure._loading.code import BUILTIN_MEASURES
from faceloom.curation.measure._loading.own import (
    DeclaredMeasure,
    MeasureDeclaration,
    configure_measure,
    get_measure_name,
)
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.hands import Hands
from faceloom.curation.measure.occlusion import OcclusionConfig
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.measure.text import TextConfig
from faceloom.curation.motion._motion import MotionConfig
from faceloom.errors import UserError
from faceloom.landmarks.backend import LandmarksConfig
from faceloom.runtime.workers import PoolConfig
from faceloom.shards.schema import FRAMES
from faceloom.storage.transfers import StorageConfig
from faceloom.weights._own import WeightsConfig


class ClipPoolConfig(PoolConfig):
    """A pool of workers that decode footage, with the limits beyond which a worker is replaced."""

    cpus: float = Field(0.5, gt=0)
    """CPUs that Ray reserves for each worker. Half a CPU is enough: the two pools share the CPUs, and a clip is in only one
    pool at a time."""
    resources: dict[str, float] = Field(default_factory=dict)
    """Further Ray resources that a node must offer to run workers of this pool, for example ``{face_node: 0.01}``."""
    gpus: float = Field(0.0, ge=0)
    """GPUs that Ray reserves for each worker; 0.25 puts four workers on one GPU. The flow pool runs RAFT and SigLIP there,
    and the face pool those measures that ``run.measure`` does not."""
    memory_mib: int = Field(gt=0)
    """Resident memory, in MiB, beyond which a worker abandons its clip. If that happens twice with one clip, the clip has
    failed. Ray's object store, which workers share, does not count."""
    recycle_mib: int = Field(gt=0)
    """Resident memory, in MiB, beyond which a worker is replaced after its clip, because decoders and models leak memory."""
    recycle_clips: int = Field(1000, ge=1)
    """A worker is replaced after this many clips."""

    @property
    def needs(self) -> dict[str, float]:
        """The resources that Ray reserves for each worker."""
        return {**super().needs, **self.resources, **({"GPU": self.gpus} if self.gpus else {})}


class FacePoolConfig(ClipPoolConfig):
    """The workers that examine clips, from the source file to the sample's video."""

    deadline_s: float = Field(300.0, gt=0)
    deadline_s_per_gigapixel: float = Field(600.0, ge=0)
    """Extra seconds for every 10⁹ pixels in the frames of the clip's span. A minute of 720p at 25 fps has 1.4 × 10⁹
    pixels."""
    memory_mib: int = Field(6144, gt=0)
    recycle_mib: int = Field(3072, gt=0)
    kept_mib: int = Field(KEPT_MIB, ge=0)
    """Memory, in MiB, for decoded frames. Those that do not fit are decoded again. The analysed frames of a minute take
    950 MiB at 720p and 2140 MiB at 1080p; what is left serves the export."""


class FlowPoolConfig(ClipPoolConfig):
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
    """The share of a GPU that Ray reserves for each worker that runs `transcript`, `words` and other measures with
    `uses_gpu`. 0: they run in the face workers. A build chooses a share if it has GPUs and such measures."""
    workers: int = Field(0, ge=0)
    """0: as many as fit on the GPUs, or on a quarter of them if another pool uses GPUs, and into a quarter of the memory."""
    deadline_s: float = Field(300.0, gt=0)
    """Seconds that one window or piece of audio may take. If it takes longer, its worker is killed; the second time, the
    clip has failed."""


class RunConfig(Section):
    """The Ray run: its pools, its blocks, and how many clips are in progress at once."""

    face: FacePoolConfig = FacePoolConfig()
    flow: FlowPoolConfig = FlowPoolConfig()
    block_clips: int = Field(0, ge=0)
    """Clips of the manifest per block. The samples of one block make one shard. 0: 8 to 256 clips, depending on the size of
    the manifest, so that the first samples are written soon. With ``video.piece_s``, a block also ends after 2 to 8 pieces of
    footage or, in a large dataset, after up to an hour."""
    held_mib: int = Field(4096, ge=1)
    """Memory, in MiB, for samples that are in progress or waiting to be written. When it is used up, no new block starts. One
    block may always run, whatever it needs; on a cluster, two on each node."""
    wait_s: float = Field(900.0, gt=0)
    """The run ends if a pool has clips but no worker for this many seconds. This gives an autoscaler time to add nodes."""
    store_analysis: bool = False
    """Whether shots, faces, landmarks and the results of measures are kept in the dataset's folder ``analysis``, for
    ``build --reuse`` and ``what-if``."""
    measure: MeasurePoolConfig = MeasurePoolConfig()


class _HistoryConfig(Section):
    """The number that all fixes of a release share."""

    fixes: int = Field(0, ge=0, le=CURRENT_FIX_LEVEL)
    """Which releases' fixes apply; 0 is version 0.5.0. A new build takes all. A begun build keeps its number."""


class CurationConfig(Section):
    """The settings that ``faceloom curate`` reads from ``--config`` and ``--set``."""

    part: ClassVar[str] = "curate"

    video: VideoConfig = VideoConfig()
    shots: ShotConfig = ShotConfig()
    continuity: ContinuityConfig = ContinuityConfig()
    edits: EditConfig = Field(EditConfig(), exclude_if=lambda edits: edits == EditConfig())
    census: CensusConfig = CensusConfig()
    analysis: AnalysisConfig = Field(AnalysisConfig(), exclude_if=lambda analysis: analysis == AnalysisConfig())
    character: CharacterConfig = CharacterConfig()
    bystanders: BystanderConfig = BystanderConfig()
    inset: InsetConfig = InsetConfig()
    overlays: OverlayConfig = Field(OverlayConfig(), exclude_if=lambda overlays: overlays == OverlayConfig())
    occlusion: OcclusionConfig = OcclusionConfig()
    text: TextConfig = Field(TextConfig(), exclude_if=lambda text: text == TextConfig())
    identity_check: IdentityCheckConfig = IdentityCheckConfig()
    quality: QualityConfig = QualityConfig()
    copies: CopiesConfig = Field(CopiesConfig(), exclude_if=lambda copies: copies == CopiesConfig())
    people: PeopleConfig = Field(PeopleConfig(), exclude_if=lambda people: people == PeopleConfig())
    window: WindowConfig = WindowConfig()
    motion: MotionConfig = MotionConfig()
    landmarks: LandmarksConfig = LandmarksConfig()
    crop: CropConfig = CropConfig()
    export: ExportConfig = Field(ExportConfig(), exclude_if=lambda export: export == ExportConfig())
    voice: VoiceConfig = Field(VoiceConfig(), exclude_if=lambda voice: voice == VoiceConfig())
    sound: SoundConfig = Field(SoundConfig(), exclude_if=lambda sound: sound == SoundConfig())
    listing: ListingConfig = Field(ListingConfig(), exclude_if=lambda listing: listing == ListingConfig())
    beside: BesideConfig = Field(BesideConfig(), exclude_if=lambda beside: beside == BesideConfig())
    weights: WeightsConfig = Field(WeightsConfig(), exclude_if=lambda weights: weights == WeightsConfig())
    history: _HistoryConfig = Field(_HistoryConfig(), exclude_if=lambda history: not history.fixes)
    sample_video: SampleVideoConfig = SampleVideoConfig()
    flow: FlowConfig = FlowConfig()
    face: FaceConfig = FaceConfig()
    run: RunConfig = RunConfig()
    storage: StorageConfig = StorageConfig()
    measures: dict[str, dict[str, Any]] = Field(default_factory=dict, exclude_if=lambda measures: not measures)
    """The settings of each measure that ``--measure`` adds, by its name: ``measures.words.max_drawn=0.25``.
    ``measures.cover=false`` leaves out a measure that a config or a build would add."""

    _own: tuple[DeclaredMeasure, ...] = PrivateAttr(())

    @property
    def _fills_shots(self) -> bool:
        """Whether shots are filled with windows. If not, only the best windows of a clip's main character are taken."""
        return self.window.tile or self.character.each

    @property
    def _has_expression_strength(self) -> bool:
        """Whether ``expression_strength`` is measured and stored. A begun dataset goes on without it, to keep its bytes."""
        return bool(self.history.fixes) or self.motion.min_expression_strength is not None

    @property
    def _min_take_frames(self) -> int | None:
        """``window.min_take_frames``, where it has an effect."""
        frames = None if self.export.seconds else self.window.min_take_frames
        return frames if frames and frames < self.window.min_frames else None

    def _fit_to_take(self, duration_s: float) -> "CurationConfig":
        """Lower ``window.min_frames``, if footage that lasts ``duration_s`` as a whole is a short take."""
        if not self._min_take_frames or duration_s >= (FRAMES - 1) / self.video.fps:
            return self
        return self.model_copy(update={"window": self.window.model_copy(update={"min_frames": self._min_take_frames})})

    @field_validator("measures", mode="before")
    @classmethod
    def _empty_measures(cls, given: Any) -> Any:
        if not isinstance(given, Mapping):
            return given or {}
        return {name: tree or {} for name, tree in given.items() if tree is not False}


def built_in(config: CurationConfig) -> dict[str, SoundConfig | Hands | TextConfig]:
    """The measures whose columns every ledger has, by their section, in the order of their rules."""
    return {"sound": config.sound._with_versions(config.weights), "occlusion": config.occlusion, "text": config.text}


def own_measures(config: CurationConfig) -> tuple[DeclaredMeasure, ...]:
    """The measures that were added to ``config``, in the order of their names and rules."""
    return config._own


def _list_pool_measures(config: CurationConfig) -> list[DeclaredMeasure]:
    """The measures that run in the measure pool."""
    return [own for own in config._own if own.uses_gpu and config.run.measure.gpus]


def declarations(config: CurationConfig | None) -> list[MeasureDeclaration]:
    """What a dataset records of :func:`own_measures`."""
    return [] if config is None else [own.declaration for own in config._own]


def _list_packaged_measures(config: CurationConfig) -> set[str]:
    """The names of the added measures that come with Faceloom. A user's own may have the same name as one of these."""
    return config.measures.keys() - {each.name for each in declarations(config) if each.code}


def added_measures(
    settings: Mapping[str, Mapping[str, Any]], given: Sequence[str | Measure | type[Measure]]
) -> dict[str, Measure]:
    """The ``given`` measures, and those of Faceloom's own that ``settings`` name, each with its settings, by name.

    A string is what ``--measure`` takes. Raises :class:`UserError` for what is no measure, for a wrong setting, and for
    settings of a measure that is not given.
    """
    found: dict[str, Measure] = {}
    for one in given:
        measure = configure_measure(one, settings)
        if found.setdefault(get_measure_name(measure), measure) is not measure:
            raise UserError(f'two measures are called {get_measure_name(measure)}; give each class its own: name = "…"')
    others = f" (given: {', '.join(found)})" if found else ""
    for name in sorted(settings.keys() - found.keys()):
        if name not in BUILTIN_MEASURES:
            raise UserError(
                f"the settings or the dataset name the measure {name}, which is not given{others}; add --measure "
                "FILE.py:CLASS, or in Python measures=[…]"
            )
        found[name] = configure_measure(name, settings)
    return found


def with_measures(config: CurationConfig, given: Sequence[str | Measure | type[Measure]] = ()) -> CurationConfig:
    """``config`` with its :func:`added_measures`, ready for a run. Raises :class:`UserError` if one cannot be used."""
    own = {each.declaration.name: each for each in config._own if each.code is not None}
    settings = {name: config.measures[name] for name in own}
    for name, measure in added_measures({k: v for k, v in config.measures.items() if k not in own}, given).items():
        own[name], settings[name] = (
            DeclaredMeasure.from_measure(measure._with_versions(config.weights)),
            values(measure),
        )
        if not own[name].declaration.code:  # a new setting of ours is recorded only if it is used
            settings[name] = {key: settings[name][key] for key in measure.model_dump()}
    return _attach_measures(config, dict(sorted(settings.items())), [own[name] for name in sorted(own)])


def _attach_measures(
    config: CurationConfig, settings: dict[str, dict[str, Any]], own: Sequence[DeclaredMeasure]
) -> CurationConfig:
    if not own:
        return config
    made = config.model_copy(update={"measures": settings})
    made._own = tuple(own)
    return made


def reconfigured(was: CurationConfig, source: str | None, overrides: Sequence[str]) -> CurationConfig:
    """A dataset's configuration ``was`` with ``overrides``; or ``source`` with them, and with the dataset's measures.

    Needs only the declarations of the measures. Raises :class:`UserError` for a setting that is unknown or not valid.
    """
    now = load(CurationConfig, source, overrides, base=was, defaults=[{"measures": was.measures}])
    known = leaves(was.measures, "measures.")
    given = leaves(now.measures, "measures.")
    for key in given.keys() - known.keys():
        nearest = difflib.get_close_matches(key, known, n=1, cutoff=0.0)
        hint = f"the nearest is {nearest[0]}" if nearest else "to measure a dataset afterwards, see: faceloom measure"
        raise UserError(f"{key}: the dataset was curated with no such setting; {hint}")
    for declared in declarations(was):
        if declared.name not in now.measures:
            raise UserError(f"measures.{declared.name}: only a new run can leave it out; here, loosen its limits")
        for setting, kind in declared.thresholds.items():
            _check_threshold(declared.setting_key(setting), given.get(declared.setting_key(setting), "nothing"), kind)
    return _attach_measures(_keep_weight_versions(now, was.weights), now.measures, was._own)


def _keep_weight_versions(config: CurationConfig, begun: WeightsConfig) -> CurationConfig:
    """``config`` with the versions that a dataset was ``begun`` with, except for those that the user has set."""
    weights = begun.model_copy(update={name: getattr(config.weights, name) for name in config.weights.model_fields_set})
    if weights == config.weights:
        return config
    kept = config.model_copy(update={"weights": weights})
    kept._own = tuple(own.with_versions(weights) for own in config._own)
    return kept


def _read_weight_versions(tree: Mapping[str, Any]) -> WeightsConfig:
    """The versions in a recorded configuration. Raises like :func:`recorded_config`."""
    return recorded_config({"weights": tree.get("weights", {})}).weights


def _check_threshold(key: str, value: Any, kind: Mapping[str, Any]) -> None:
    if value is None and kind.get("optional"):
        return
    low = kind.get("least", -math.inf)
    high = kind.get("most", math.inf)
    above = kind.get("above", -math.inf)
    below = kind.get("below", math.inf)
    if type(value) not in (int, float) or not (low <= value <= high and above < value < below):
        words = {"least": "at least", "above": "above", "most": "at most", "below": "below"}
        bounds = "".join(f", {word} {kind[name]:g}" for name, word in words.items() if name in kind)
        raise UserError(f"{key}: must be a number{bounds} (got {value!r})")


def other_than_default(config: CurationConfig) -> dict[str, Any]:
    """The settings that differ from the defaults, in the structure of a configuration file below ``curate:``."""
    return _differing(values(type(config)()), values(config))


def _differing(before: Mapping[str, Any], now: Mapping[str, Any]) -> dict[str, Any]:
    """The part of the tree ``now`` that differs from ``before``."""
    found: dict[str, Any] = {}
    for key, value in now.items():
        if isinstance(value, Mapping):
            if inside := _differing(before.get(key, {}), value):
                found[key] = inside
        elif key not in before or value != before[key]:
            found[key] = value
    return found


RELEASED_DEFAULTS: Mapping[str, Any] = {row.key: row.value for row in FORMER_SETTINGS if row.was_default}
"""The former defaults. Records leave out a newer setting with such a value (``exclude_if``), as earlier records do."""


def as_begun(config: CurationConfig, tree: Mapping[str, Any]) -> CurationConfig:
    """``config`` for going on with the dataset whose record has the configuration ``tree``.

    Where the dataset was begun with a default of an earlier release, this default still applies, unless the user has set the
    setting. The same holds for the versions of weights.
    """
    sections: dict[str, Section] = {}
    for path, released in RELEASED_DEFAULTS.items():
        name, _, key = path.partition(".")
        section = sections.get(name, getattr(config, name))
        if key not in section.model_fields_set and tree.get(name, {}).get(key, released) == released:
            sections[name] = section.model_copy(update={key: released})
    config = _keep_weight_versions(config.model_copy(update=sections), _read_weight_versions(tree))
    return _restore_recipe(config, recorded_config(tree)) if tree.get("edits", {}).get("find") else config


def _restore_recipe(config: CurationConfig, begun: CurationConfig) -> CurationConfig:
    """``config`` without the changes to the packaged config ``build`` since a dataset was ``begun`` with it."""
    recipe = _packaged_settings("build", CurationConfig.part)
    sections = {}
    for name in recipe.keys() - {"run", "measures", "weights"}:
        now = getattr(config, name)
        was = getattr(begun, name)
        unset = [key for key in recipe[name].keys() - now.model_fields_set if getattr(now, key) == recipe[name][key]]
        if kept := {key: getattr(was, key) for key in unset if getattr(was, key) != getattr(now, key)}:
            sections[name] = now.model_copy(update=kept)
    if not sections:
        return config
    later = recipe["measures"].keys() - begun.measures.keys()
    measures = {name: settings for name, settings in config.measures.items() if name not in later}
    restored = config.model_copy(update={**sections, "measures": measures})
    restored._own = tuple(own for own in config._own if own.declaration.name in measures)
    return restored


def kept_defaults(given: CurationConfig, begun: CurationConfig) -> list[str]:
    """What :func:`as_begun` changed in ``given`` to make ``begun``, as ``--set`` takes it."""
    changed = leaves(_differing(values(given), values(begun)))
    recipe = leaves(_packaged_settings("build", CurationConfig.part))
    paths = (path for path in {**RELEASED_DEFAULTS, **recipe} if path in changed)
    return [f"{path}={'null' if changed[path] is None else changed[path]}" for path in paths]


DECLARATIONS = "declarations"
"""The key of a recorded configuration that has the declaration of each added measure, by its name."""


def recorded_config(tree: Mapping[str, Any]) -> CurationConfig:
    """The configuration that a dataset was curated with, from its record (``DatasetRecord.config``).

    The record leaves out settings that affect no decision; they get their defaults. It also says where a dataset came from;
    that is ignored here. Raises :class:`UserError` if the record has settings that this version does not know.
    """
    sections = {name: dict(tree[name]) for name in CurationConfig.model_fields if name in tree and name != "run"}
    for path, released in RELEASED_DEFAULTS.items():
        name, _, key = path.partition(".")
        if name in sections:
            sections[name].setdefault(key, released)
    try:
        config = CurationConfig.model_validate(sections)
        own = [
            DeclaredMeasure(MeasureDeclaration.model_validate(each))
            for _, each in sorted(tree.get(DECLARATIONS, {}).items())
        ]
        return _attach_measures(config, config.measures, own)
    except ValidationError as error:
        first = error.errors()[0]
        key = ".".join(map(str, first["loc"]))
        raise UserError(
            f"the dataset was curated with settings that this version does not know ({key}: {first['msg']}); "
            "use the version of Faceloom that wrote it, or curate again"
        ) from None
