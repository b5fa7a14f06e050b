from pathlib import Path

import pytest

from faceloom.config import load
from faceloom.curation import preflight
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.model_files import weights
from faceloom.curation.stored_settings import recorded_config, store_config
from faceloom.errors import UserError
from tests.conftest import Run
from tests.lean import lean, load_lean


def test_sound_that_is_not_measured_is_not_recorded_and_needs_no_model() -> None:
    assert "sound" not in store_config(lean())
    assert "silero_vad" not in weights(lean())


@pytest.mark.parametrize(
    "override",
    ["sound.measure=true", "sound.max_offset_ms=120", "sound.max_still_lips_share=0", "sound.fix_sync=true"],
)
def test_whatever_needs_the_sound_has_it_measured(override: str) -> None:
    config = load_lean(None, [override])
    assert config.sound.measure
    assert weights(config)["silero_vad"] == "sound.measure"
    assert recorded_config(config.model_dump(mode="json")).sound == config.sound


def test_a_limit_for_what_was_not_measured_is_refused_with_the_remedy() -> None:
    """Else a question to a finished dataset would be answered as if all of its clips passed."""
    with pytest.raises(UserError, match=r"sound\.max_offset_ms needs sound\.measure=true"):
        load(CurationConfig, None, ["sound.max_offset_ms=120"], base=lean())
    both = ["sound.max_offset_ms=120", "sound.measure=true"]
    assert load(CurationConfig, None, both, base=lean()).sound.max_offset_ms == 120


def test_the_option_fix_sync_sets_the_setting(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def prepare(config: CurationConfig, *_: object, **__: object) -> None:
        asked.append(config.sound.fix_sync)
        raise UserError("that is all")

    monkeypatch.setattr(preflight, "prepare_plan", prepare)
    (tmp_path / "off.yaml").write_text("curate: {sound: {fix_sync: false}}")
    off = f"--config={tmp_path / 'off.yaml'}"
    for option in ([], ["--set=character.each=false"], [off], [off, "--fix-sync"]):
        run(
            "curate",
            "--manifest",
            tmp_path / "m.parquet",
            "--out",
            tmp_path / "dataset",
            "--set=face.encoder=none",
            *option,
        )
    assert asked == [True, True, False, True]
