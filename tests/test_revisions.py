"""What was begun with the default settings of one release is gone on with by the next."""

import re

import pytest
from pydantic import Field

from faceloom import config
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.runner import plan_batch
from faceloom.config import Section
from faceloom.curation.config import CurationConfig, other_than_default
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.motion.statistics import MotionConfig
from faceloom.curation.planning.fingerprints import compute_fingerprints, compute_run_fingerprint
from faceloom.curation.preflight import prepare
from faceloom.curation.rules.effects import changes
from faceloom.curation.stored_settings import as_begun, store_as_former_build, store_as_former_curate
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.training.config import EncodeConfig, TrainConfig
from faceloom.training.encoding.plan import prepare as prepare_layer
from tests import fetched
from tests.curation.datasets import record_of
from tests.lean import lean

BY_DEFAULT = {
    "video": "14fca7b62dae303a7c815c9e7452a125dc2dc073ff75ed88cbe1cb98392217a2",
    "landmarks": "ceadec1c0e6c3120f81384a701ade33031364c7b02727c9c5d5031e3084cbc4d",
    "flow": "7e8d65133798258cd631bcca07018510c95ee6bc52254a7af66d996065e26a1d",
    "face": "e119f463299fb5ec84ce0257702d6dfff3a31f5e398b572fc28c1d9b23cfe10b",
    "face_tokens": "806670005c9e6ea483e92a451d25437187b70e228bb4ddb6d1ea8089e5974c45",
    "dataset": "126d5fe46127eee45e0620ab16b1680c4a3683bc04edaa06193d3a510ddcb4e9",
    "latents": "7314962a631a5e21caefcd06539e91f216b5588dba63ab073b33784d02e3e165",
    "training": "28999ca38e2c9b1a99d1341f0e1bf5d4d71e27587d183d9ad778770f08410889",
    "animation": "735f2b82bb226725f65fceab26031bde288d1c11313e58540d98251373db39b9",
}
"""Of version 0.1.0, by group of fields; ``dataset`` is all of a dataset's configuration."""
SINCE = {
    "video": "4d29ce85432e15091c02d50e9c6e3f6c55bfbacf40dd01f2a9a23f534962fdad",
    "dataset": "b87afcb10791db92bea0221ebf41d46311c80a055ae89f93d3d270753e944d48",
}
"""Those of the defaults of 0.7.0 that differ. Datasets of version 0.1.0 go on with its own defaults."""
LAST_BUILD = {
    "video": "140fa32121681c153541c6eb1417e3c519408d46280ed2ec9ccac95ff058b70a",
    "dataset": "2703dd9e468623f3df1f5f1bc054e4ebe35b3a0a34d8caaeb29ef8ca36f7f983",
}
"""Those of the same defaults with the algorithms of a build of 0.7.0."""
OF_0_8_0 = {
    "video": "ccc7f21b3015ca01b5561551df48de02e2ae20b637871725989e5d4a983fa494",
    "dataset": "f683eec8e978768f4adfdc0da5b8d6a59f9cd50c9dd4fe78c1ec0a67b60d4870",
}
"""Those of the same defaults with the algorithms of 0.8.0."""
PRESENT = {
    "video": "513d38eeb78634dc403530577296aee1be9d819b580d26277fc83e5e8130193a",
    "dataset": "b0391afb9a5b982c6103119c9fee881e398522551e854f21d994ddbbe64da9a0",
}
"""Those of the same defaults with today's algorithms."""

ORPHANED = """what was begun with the default settings would be refused now.
For a new setting, see "A new setting" in faceloom/revisions.py.
If a default or a revision was changed on purpose, put the new fingerprints into BY_DEFAULT."""


def curation(config, folder):
    """The record that a run into ``folder`` begins with."""
    fetched.model("raft-large")
    clip, manifest = folder / "clip.mp4", folder / "manifest.parquet"
    clip.touch()
    write_manifest([Clip("test", "clip.mp4", str(clip))], manifest)
    return prepare(config, manifest, folder).record


def fingerprint_as_released(config, folder, lacking=()):
    """The fingerprints that plain ``curate`` gave these settings up to 0.7.0, by which its datasets are recognised."""
    tree = store_as_former_curate(curation(config, folder).config)
    for key in lacking:
        del tree["window"][key]
    fields = compute_fingerprints(config, tree)
    return {**fields, "dataset": fingerprint(config=tree, fields=fields)}


def test_default_settings_have_the_fingerprints_of_the_releases_before(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.__version__", "99.0")
    # Such a run keeps its blocks, which had always 256 clips.
    today = lean({"run": {"block_clips": 256}})
    dataset = curation(today, tmp_path)
    assert {"video": dataset.fingerprints["video"], "dataset": dataset.config_fingerprint} == PRESENT, ORPHANED
    for fixes, released in ((2, LAST_BUILD), (3, OF_0_8_0)):
        tree = store_as_former_build(dataset.config, fixes)
        fields = compute_fingerprints(today, tree)
        assert {"video": fields["video"], "dataset": compute_run_fingerprint(tree, fields)} == released, ORPHANED
    former = fingerprint_as_released(today, tmp_path)
    assert {name: former[name] for name in SINCE} == SINCE, ORPHANED
    begun = as_begun(CurationConfig(run={"block_clips": 256}), {})
    first = fingerprint_as_released(begun, tmp_path, lacking=["avoid_extremes"])
    record_of(0).save(tmp_path)
    stage = {"name": "motion", "steps": 1, "lr": 1e-5, "trainable": [".*"]}
    animation = config.load(AnimateConfig, None, ["portrait.keep_look=false"])  # which a begun batch keeps
    found = {
        **first,
        "latents": prepare_layer(EncodeConfig(), tmp_path).record.fingerprint,
        "training": fingerprint(**TrainConfig.model_validate({"stages": [stage]}).deciding),
        "animation": fingerprint(**plan_batch(tmp_path / "none", animation, [], tmp_path / "out").run),
    }
    changed = [name for name in {**BY_DEFAULT, **found} if BY_DEFAULT.get(name) != found.get(name)]
    assert not changed, f"{', '.join(changed)}: {ORPHANED}\n{found}"


@pytest.fixture
def later():
    """The configuration of a later version, which has a new setting and a new section."""

    class Motion(MotionConfig):
        max_blinks: float | None = Field(None, exclude_if=lambda most: most is None)
        """Most blinks."""

    class Haze(Section):
        most: float = 1.0
        """Most haze."""

    class Config(CurationConfig):
        motion: Motion = Motion()
        haze: Haze = Field(Haze(), exclude_if=lambda haze: haze == Haze())

    return Config


@pytest.mark.parametrize(
    ("override", "told"),
    [("motion.max_blinks=3", "motion.max_blinks: None → 3.0"), ("haze.most=0.5", "haze: None → {'most': 0.5}")],
)
def test_a_new_setting_counts_once_it_says_something_else_than_was_done_before(later, tmp_path, override, told):
    before = curation(CurationConfig(measures={}), tmp_path)  # with measures, a record without blocks is not binding
    before.save(tmp_path)
    assert curation(later(measures={}), tmp_path) == before
    changed = config.load(later, None, [override], defaults=[{"measures": {}}])
    with pytest.raises(UserError, match=re.escape(told)):
        curation(changed, tmp_path)
    (tmp_path / "other").mkdir()
    assert curation(changed, tmp_path / "other").fingerprints["video"] != before.fingerprints["video"]


def test_a_new_setting_is_listed_and_compared_like_any_other(later):
    listed = {setting.key: (setting.value, setting.meaning) for setting in config.settings_of(later())}
    assert listed["motion.max_blinks"] == (None, "Most blinks.")
    assert listed["haze.most"] == (1.0, "Most haze.")
    changed = config.load(later, None, ["motion.max_blinks=3"])
    for before, now in ((later(), changed), (changed, later())):
        (change,) = changes(before, now)
        assert (change.setting, change.before, change.now) == (
            "motion.max_blinks",
            before.motion.max_blinks,
            now.motion.max_blinks,
        )
    assert other_than_default(changed) == {"motion": {"max_blinks": 3.0}}
    assert config.load(later, None, ["motion.max_blinks=null"], base=changed) == later()


def test_what_was_begun_before_a_revision_was_raised_is_refused(tmp_path, monkeypatch):
    curation(lean(), tmp_path).save(tmp_path)
    monkeypatch.setattr("faceloom.revisions.FLOW", "2")
    with pytest.raises(UserError, match=r"\(code revision, weights\)\.flow"):
        curation(lean(), tmp_path)
