"""Warn about settings that the user has changed but that have no effect, because another setting turns their step off.

The constants hold prefixes of dotted setting names.

The section ``export`` describes clips for another trainer, and ``build --for`` fills it in. With ``export.sizes``, crops
have those sizes, and ``crop.mode`` does not choose them.
"""

from collections.abc import Iterator

from faceloom.config import leaves, values
from faceloom.curation.config import CurationConfig

_COMPOSITION_SETTINGS = ("crop.min_headroom", "crop.max_off_centre")
"""The limits on the face's position in the crop."""
_EXPORT_CLIP_SETTINGS = ("export.takes", "export.fps", "export.even_steps", "export.video.")
"""The settings that only affect clips that are exported for another trainer."""
_MEASURE_BY_WEIGHTS = {"covers": "cover", "company": "company", "picture": "picture", "music": "acoustics"}
"""For each setting in the ``weights`` section that belongs to an optional measure, the name of that measure."""


def describe_ineffective_settings(
    config: CurationConfig, usual: CurationConfig | None = None, *, builds: bool = True
) -> Iterator[str]:
    """Yield one note per cause, naming the settings that have no effect because of it.

    A setting is reported at most once, and only if it was set explicitly and differs from the baseline.

    Args:
        usual: The baseline configuration. If None, the defaults are used.
        builds: Whether the command is ``build``. Some settings have no effect on ``curate``.
    """
    baseline_values = leaves(values(usual or CurationConfig()))
    current_values = leaves(values(config))
    changed_keys = [
        key
        for key, value in current_values.items()
        if baseline_values.get(key, value) != value and _is_explicitly_set(config, key)
    ]

    # A setting that the cause's text names is not reported under it. For example, ``flow.model=none`` turns off the
    # rest of ``flow``, but does have an effect itself.
    for cause, (applies, prefixes) in _list_causes(config, builds=builds).items():
        if applies and (
            ineffective_keys := [key for key in changed_keys if key.startswith(prefixes) and key not in cause]
        ):
            yield f"note: {' and '.join(ineffective_keys)} {'have' if ineffective_keys[1:] else 'has'} no effect {cause}"
            changed_keys = [key for key in changed_keys if key not in ineffective_keys]


def _is_explicitly_set(config: CurationConfig, key: str) -> bool:
    """Return whether the setting with the dotted name ``key`` was set explicitly, rather than left at its default."""
    *sections, name = key.split(".")
    node: object = config
    for section in sections:
        node = getattr(node, section, None)
    return name in getattr(node, "model_fields_set", ())


def _list_causes(config: CurationConfig, *, builds: bool) -> dict[str, tuple[bool, str | tuple[str, ...]]]:
    """Map each reason why a setting can be ineffective to whether it applies, and to the prefixes of the affected
    settings.

    The reason is worded to follow "has no effect".
    """
    export = config.export
    measures = config.measures
    is_searched = export.framing == "auto" and bool(export.sizes)
    return {
        "on curation with character.each, which crops other people out; character.each=false rejects such footage": (
            config.character.each,
            "character.max_contested_",
        ),
        "when export.sizes is set, as it is by --for": (bool(export.sizes), ("crop.mode", "crop.portrait_")),
        "unless crop.mode is portrait or mix": (config.crop.mode in ("wide", "release"), "crop.portrait_"),
        "on curation without export.sizes": (not export.sizes, "export.small_size"),
        "without export.framing=auto": (export.framing != "auto", _COMPOSITION_SETTINGS),
        "on curation without export.sizes and export.framing=auto": (not is_searched, "crop.max_above_"),
        "without character.silhouettes": (not config.character.silhouettes, "character.max_silhouette_share"),
        "on clips that are exported for another trainer; try --frames auto": (
            bool(export.seconds),
            "window.min_take_frames",
        ),
        "without video.piece_s": (not config.video.piece_s, "video.piece_frames"),
        "with face.encoder=none, which --for sets": (config.face.encoder == "none", ("face.per", "face.device")),
        "unless census.detector is both": (config.census.detector != "both", "census.small_main_share"),
        "on `curate`, only on `build`": (not builds, ("listing.", "beside.", "weights.drawn_captions")),
        "with flow.model=none, which --for sets": (config.flow.model == "none", "flow."),
        "without face.encoder=siglip": (config.face.encoder != "siglip", "face.siglip_model"),
        "with census.detector=blazeface": (config.census.detector == "blazeface", "census.mtcnn_"),
        "with identity_check.model=none": (
            config.identity_check.model == "none" and not config.people.find,
            "identity_check.min_similarity",
        ),
        "without edits.find": (not config.edits.find, ("edits.min_", "weights.jumps")),
        "without overlays.find": (not config.overlays.find, ("overlays.", "weights.laid_text", "weights.patches")),
        "without occlusion.hands": (not config.occlusion.hands, ("occlusion.max_hand_share", "occlusion.skim")),
        "without people.find": (not config.people.find, ("people.max_distance", "people.model", "people.photos")),
        "without voice.find": (not config.voice.find, "voice."),
        "on curation without --for": (not export.seconds and not export.frames, _EXPORT_CLIP_SETTINGS),
        "without sound.measure or the speaker measure": (
            not (config.sound.measure or "speaker" in measures),
            "weights.lip_sync",
        ),
        "without sound.measure, or with another sync model": (
            not config.sound.measure or config.sound.syncnet or bool(config.sound.sync_fit),
            "weights.sync_network",
        ),
        **{
            f"without the {name} measure": (name not in measures, f"weights.{key}")
            for key, name in _MEASURE_BY_WEIGHTS.items()
        },
    }
