from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from faceloom.audit.sheets.layout import SHEET_WIDTH, free_path, sheet_name, write_sheet
from faceloom.errors import UserError

SHEET = np.zeros((40, SHEET_WIDTH, 3), np.uint8)


@pytest.mark.parametrize(
    ("source", "span", "name"),
    [
        ("talk.mp4", (0.0, None), "talk.mp4"),
        ("talk.mp4", (1.5, 4.0), "talk.mp4 1.5-4s"),
        ("talk.mp4", (2.0, None), "talk.mp4 2-ends"),
        ("id7/a b/00001.mp4", (0.0, None), "id7_a b_00001.mp4"),
        ("晚饭 dîner.mp4", (0.0, None), "晚饭 dîner.mp4"),
        ("con.mp4", (0.0, None), "_con.mp4"),
        ("-v.mp4", (0.0, None), "_-v.mp4"),
        ('a:b?"c"\n.mp4.', (0.0, None), "a_b__c__.mp4"),
        ("../..", (0.0, None), "_"),
    ],
)
def test_a_sheet_is_named_for_its_source_as_every_file_system_takes_it(
    source: str, span: tuple[float, float | None], name: str
) -> None:
    assert sheet_name(source, *span) == name


def test_a_long_name_keeps_its_end() -> None:
    name = sheet_name("文" * 300 + "/clip_17.mp4", 0.0, None)
    assert name.endswith("文_clip_17.mp4")
    assert len(f"{name} (99).png".encode()) < 255


def test_clips_of_equal_name_keep_their_own_sheets(tmp_path: Path) -> None:
    for clip in ("aa", "bb", "aa"):
        write_sheet(free_path(tmp_path, "talk.mp4", clip), SHEET, clip)
    found = {path.name: Image.open(path).info["clip_id"] for path in tmp_path.iterdir()}
    assert found == {"talk.mp4.png": "aa", "talk.mp4 (2).png": "bb"}


def test_a_picture_of_the_user_is_not_overwritten(tmp_path: Path) -> None:
    Image.fromarray(SHEET).save(tmp_path / "talk.mp4.png")
    with pytest.raises(UserError, match="was not written by this command"):
        free_path(tmp_path, "talk.mp4", "aa")
