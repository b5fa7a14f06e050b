"""The release of SkyReels-A1 as it is downloaded: FLAME and SMIRK lie in it, and its head is driven with their landmarks."""

import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from scipy.signal import lfilter

from faceloom.animation.animate import Pair, PreparedPair, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.smirk.motion import PARAMETERS, POSE, SHAPE, SmirkMotion
from faceloom.landmarks.topology import EYES
from tests import videos
from tests.landmarks import flame_files
from tests.videos import write_image


@pytest.fixture(scope="module")
def extra_models(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files in the release's folder of this name, made up, with FLAME pickled by Python 2."""
    folder = tmp_path_factory.mktemp("release") / "extra_models"
    rng = np.random.default_rng(0)
    flame_files.write_all(folder, rng)
    (folder / "flame").rename(folder / "FLAME")
    flame_files.write_as_python_2_did(folder / "FLAME/generic_model.pkl", flame_files.head_model(rng), protocol=2)
    torch.save(flame_files.encoder_weights(), folder / "smirk/SMIRK_em1.pt")
    return folder


@pytest.fixture
def pair(man: np.ndarray, tmp_path: Path) -> Pair:
    write_image(tmp_path / "man.png", man[0])
    videos.write(tmp_path / "talk.mp4", list(man[:30:5]), rate=12)
    return Pair(tmp_path / "man.png", tmp_path / "talk.mp4", tmp_path / "out.mp4")


def prepared(checkpoint: Path, pair: Pair, config: AnimateConfig) -> PreparedPair:
    found = find_checkpoint(checkpoint)
    with FaceReader(found.trained_on.backend, "test", found.extra_models) as reader:
        return prepare(pair, found.trained_on, reader, config)


@pytest.mark.parametrize("place", ["SkyReels-A1/extra_models", "."])
def test_the_release_is_animated_with_the_files_that_come_with_it(
    release: Path, extra_models: Path, pair: Pair, tmp_path: Path, place: str
) -> None:
    checkpoint = shutil.copytree(release, tmp_path / "pretrained_models/SkyReels-A1")
    with pytest.raises(UserError, match="files that you must supply"):
        prepared(checkpoint, pair, AnimateConfig())
    shutil.copytree(extra_models, tmp_path / "pretrained_models" / place, dirs_exist_ok=True)

    smooth, rough = (prepared(checkpoint, pair, AnimateConfig(inertia=inertia)) for inertia in (None, 0.0))

    assert (smooth.drawings[0] == rough.drawings[0]).all()
    assert (smooth.drawings[5] != rough.drawings[5]).any()
    assert (prepared(checkpoint, pair, AnimateConfig(inertia=0.3)).drawings[5] == smooth.drawings[5]).all()
    check_pupils(smooth)


def check_pupils(made: PreparedPair) -> None:
    """Check that the pupils are where the release's call of OpenCV puts them, between pictures of 480 lines."""
    record = made.driving.record
    for drawn, found in zip(made.drawings._points_px, record.points, strict=True):
        seen = (found[:, :2] * [record.width, record.height]).astype(np.float32)
        for eye in EYES:
            around, pupil = list(eye.contour), eye.iris[0]
            affine, _ = cv2.estimateAffine2D(seen[around], drawn[around])
            np.testing.assert_allclose(drawn[pupil], affine @ [*seen[pupil], 1], atol=1e-3)


def test_the_head_turns_as_in_the_release_which_skips_frames_without_a_face() -> None:
    rng = np.random.default_rng(1)
    parameters = rng.normal(size=(20, PARAMETERS)).astype(np.float32)
    motion = SmirkMotion(parameters, np.zeros(SHAPE, np.float32), np.zeros((20, 2, 3), np.float32))
    found = np.ones(20, bool)
    found[[4, 5, 11]] = False

    steadied = motion.steadied(found, 0.3).parameters

    pose = parameters[found, POSE].astype(np.float64)
    expected, _ = lfilter([0.7], [1, -0.3], pose, axis=0, zi=0.3 * pose[:1])  # its smooth_params with alpha = 0.7
    np.testing.assert_allclose(steadied[found, POSE], expected, atol=1e-6)
    np.testing.assert_array_equal(np.delete(steadied, POSE, axis=1), np.delete(parameters, POSE, axis=1))
    np.testing.assert_array_equal(steadied[~found], parameters[~found])
