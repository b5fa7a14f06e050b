"""The notes on settings without effect agree with what each route reads on real video."""

import cv2
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import Section, leaves, values
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.idle import _list_causes, describe_ineffective_settings
from tests import fetched
from tests.lean import load_lean
from tests.videos import write

SMALL = ["character.min_face_px=36", "crop.max_upscale=6", "motion.max_roll_deg=40"]
BUILD = [*SMALL, "measures.picture=false"]
ROUTES = {
    "build": lambda: BuildRecipe(overrides=BUILD).make_config(),
    "trainer": lambda: BuildRecipe("musubi", {"frames": 49}, overrides=BUILD).make_config(),
    "alone": lambda: BuildRecipe(overrides=[*BUILD, "character.each=false"]).make_config(),
    "curate": lambda: load_lean(None, SMALL),
}
ELSEWHERE = (
    *("run.", "storage.", "flow.", "face.", "measures.", "listing.", "beside.", "copies."),
    *("people.max_distance", "video.piece_frames", "weights.drawn_captions"),
    *("export.even_steps", "export.video.", "sound."),  # without sound.measure, the section refuses its settings
)
"""Read outside the analysis, selection and draft of a clip."""
OTHER_FOOTAGE = (
    *("bystanders.min_", "bystanders.max_", "census.overlap", "edits.min_burst_ratio", "occlusion.max_turn_deg"),
    *("video.max_fps", "voice.quiet_db", "people.max_photo_distance", "identity_check.min_similarity"),
    *("continuity.min_sudden_ratio", "continuity.min_lasting_ratio"),
)
"""Read only for a second face, an edit, audio, photos and the like."""
READ_IN_VAIN = (
    *("character.max_contested_", "character.max_passer_share", "character.silhouettes"),
    *("export.framing", "overlays.", "people.find", "weights.laid_text", "weights.patches"),
)
"""Read, though the note is right: to load an unused network, beside a switch that is off, or to limit a zero."""


@pytest.fixture(scope="module")
def video(tmp_path_factory):
    frames = [cv2.resize(frame, None, fx=2, fy=2) for frame in fetched.frames("demo/carphone_pristine.mp4")]
    return write(tmp_path_factory.mktemp("idle") / "man.mp4", frames, rate=28)


def trace_reads(config, video):
    """The keys that are read while ``video`` gives a sample."""
    sections = {type(section): name for name, section in config}
    read = set()

    def note(section, name):
        read.add((sections.get(type(section)), name))
        return object.__getattribute__(section, name)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Section, "__getattribute__", note)
        decided = FaceWork(config).decide(Clip("own", video.name, str(video)))
    assert any(draft for _, draft in decided), decided[0][0].outcome
    return {f"{section}.{name}" for section, name in read}


@pytest.mark.parametrize("route", ROUTES)
def test_a_setting_is_either_read_or_has_a_note(route, video):
    config = ROUTES[route]()
    keys = {key for key in leaves(values(config)) if not key.startswith(ELSEWHERE)}
    read = trace_reads(config, video)
    causes = {cause: starts for cause, (holds, starts) in _list_causes(config, builds=True).items() if holds}
    noted = {key for key in keys for cause, starts in causes.items() if key.startswith(starts) and key not in cause}
    silent = sorted(key for key in keys - read - noted if not key.startswith(OTHER_FOOTAGE))
    wrong = sorted(key for key in noted & read if not key.startswith(READ_IN_VAIN))
    assert not silent + wrong, f"without a note: {silent}; with a note, but read: {wrong}"


@pytest.mark.parametrize(
    ("setting", "idle", "used"),
    [
        ("character.max_contested_share=0", (None, []), (None, ["character.each=false"])),
        ("crop.mode=wide", ("musubi", []), (None, [])),
        ("crop.max_above_head=0.5", (None, []), ("musubi", [])),
    ],
)
def test_a_build_notes_a_setting_once_and_only_where_it_is_idle(setting, idle, used):
    def tell(target, overrides):
        return [*describe_ineffective_settings(BuildRecipe(target, overrides=[setting, *overrides]).make_config())]

    (note,) = tell(*idle)
    assert note.startswith(f"note: {setting.partition('=')[0]} has no effect")
    assert tell(*used) == []


def test_a_config_that_extends_the_recipe_gets_no_note(tmp_path):
    (tmp_path / "own.yaml").write_text("extends: build\n")
    for name in (None, "skyreels_a1", str(tmp_path / "own.yaml")):
        assert [*describe_ineffective_settings(BuildRecipe(config=name).make_config())] == []
