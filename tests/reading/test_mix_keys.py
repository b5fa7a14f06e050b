"""A mix reads its members' ids once, and again only after a member has changed."""

import shutil
from unittest.mock import patch

import faceloom
from faceloom.reading.mix import mix as mixing
from tests.duplicates.copied_videos import built
from tests.managing.signed_datasets import ANN, BO, make_video


def test_the_keys_are_reused_until_a_dataset_changes(tmp_path):
    roots = [built(tmp_path / "jan", make_video("1.mp4", ANN, "1:a"))]
    roots.append(built(tmp_path / "march", make_video("2.mp4", BO, "2:b")))
    mix = faceloom.open(roots)
    with patch.object(mixing, "MixKeys", wraps=mixing.MixKeys) as computed:
        first, second = mix[0]["__key__"], mix[1]["__key__"]
        assert (computed.call_count, "@" in second) == (1, False)

        # The second dataset now uses the first one's id for another video.
        shutil.rmtree(tmp_path / "march")
        built(tmp_path / "march", make_video("1.mp4", BO, "1:b"))
        assert mix[1]["__key__"] == f"{first}@1"
