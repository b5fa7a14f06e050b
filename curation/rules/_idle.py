"""Names the settings that a user has changed in vain, because another setting turns their step off."""

from collections.abc import Iterator

from faceloom.config import leaves, values
from faceloom.curation.config import CurationConfig

_OF_TILING = (
    *(f"character.{name}" for name in ("max_people", "own_panel", "silhouettes", "max_passer_share")),
    *("overlays.", "window.per_minute", "analysis.skip_hopeless", "bystanders.allow_", "people."),
    *("character.max_silhouette_share", "crop.search", "crop.max_above_head", "weights.laid_text", "weights.patches"),
)
_OF_COMPOSITION = ("crop.min_headroom", "crop.max_off_centre")
_OF_EXPORTED = ("export.fps", "export.even_steps", "export.video.")
_WEIGHTS = {"covers": "cover", "company": "company", "picture": "picture", "music": "acoustics"}
"""The measure that reads each."""


def describe_ineffective_settings(
    config: CurationConfig, usual: CurationConfig | None = None, *, builds: bool = True
) -> Iterator[str]:
    """A note for each cause. Only the settings that the user has given count, and only if they differ from ``usual``."""
    was = leaves(values(usual or CurationConfig()))
    now = leaves(values(config))
    changed = [key for key, value in now.items() if was.get(key, value) != value and _is_given(config, key)]
    for cause, (holds, starts) in _list_causes(config, builds=builds).items():
        if holds and (idle := [key for key in changed if key.startswith(starts) and key not in cause]):
            yield f"note: {' and '.join(idle)} {'have' if idle[1:] else 'has'} no effect {cause}"
            changed = [key for key in changed if key not in idle]


def _is_given(config: CurationConfig, key: str) -> bool:
    *sections, name = key.split(".")
    tree: object = config
    for section in sections:
        tree = getattr(tree, section, None)
    return name in getattr(tree, "model_fields_set", ())


def _list_causes(config: CurationConfig, *, builds: bool) -> dict[str, tuple[bool, str | tuple[str, ...]]]:
    """Whether each holds, and how the keys begin that it concerns."""
    export = config.export
    measures = config.measures
    is_searched = config.crop.search and export.framing == "auto" and bool(export.sizes)
    return {
        "with window.tile or character.each, as in a build": (
            config._fills_shots,
            ("window.stride", "window.avoid_extremes"),
        ),
        "without window.tile or character.each, except on clips with a box": (not config._fills_shots, _OF_TILING),
        "on curation with character.each, which crops other people out; character.each=false rejects their time": (
            config.character.each,
            "character.max_contested_",
        ),
        "with export.sizes, as for another trainer": (bool(export.sizes), ("crop.mode", "crop.portrait_")),
        "unless crop.mode is portrait or mix": (config.crop.mode in ("wide", "release"), "crop.portrait_"),
        "on curation without export.sizes": (not export.sizes, ("export.small_size", "crop.search")),
        "without export.framing=auto": (export.framing != "auto", ("crop.search", *_OF_COMPOSITION)),
        "on curation without export.sizes, window.tile or character.each, except on clips with a box": (
            not (export.sizes or config._fills_shots),
            ("export.framing", *_OF_COMPOSITION),
        ),
        "on curation without crop.search, export.sizes and export.framing=auto": (not is_searched, "crop.max_above_"),
        "without character.silhouettes": (not config.character.silhouettes, "character.max_silhouette_share"),
        "on clips for another trainer; try --frames auto": (bool(export.seconds), "window.min_take_frames"),
        "without video.piece_s": (not config.video.piece_s, "video.piece_frames"),
        "with face.encoder=none, as for another trainer": (config.face.encoder == "none", ("face.per", "face.device")),
        "unless census.detector is both": (config.census.detector != "both", "census.small_main_share"),
        "on `curate`, only on `build`": (not builds, ("listing.", "beside.", "weights.drawn_captions")),
        "with flow.model=none, as for another trainer": (config.flow.model == "none", "flow."),
        "without face.encoder=siglip": (config.face.encoder != "siglip", "face.siglip_model"),
        "with census.detector=blazeface": (config.census.detector == "blazeface", "census.mtcnn_"),
        "with identity_check.model=none": (config.identity_check.model == "none", "identity_check.min_similarity"),
        "without edits.find": (not config.edits.find, ("edits.min_", "edits.recheck")),
        "without overlays.find": (config._fills_shots and not config.overlays.find, "overlays."),
        "without occlusion.hands": (not config.occlusion.hands, ("occlusion.max_hand_share", "occlusion.skim")),
        "without people.find": (not config.people.find, ("people.max_distance", "people.strict", "people.model")),
        "without voice.find": (not config.voice.find, "voice."),
        "without motion.own": (not config.motion.own, "motion.measure_noise"),
        "on curation without --for": (not export.seconds and not export.frames, _OF_EXPORTED),
        "without edits.find and edits.recheck": (not (config.edits.find and config.edits.recheck), "weights.jumps"),
        "without sound.measure or the measure speaker": (
            not (config.sound.measure or "speaker" in measures),
            "weights.lip_sync",
        ),
        **{f"without the measure {name}": (name not in measures, f"weights.{key}") for key, name in _WEIGHTS.items()},
    }
