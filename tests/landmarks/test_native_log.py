import os

import pytest

from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.mediapipe.native_log import capture_stderr


def test_a_landmarker_is_built_without_a_word(task_file, capfd):
    Landmarker(task_file).close()
    assert capfd.readouterr().err == ""


def test_what_was_said_before_an_error_is_told(capfd):
    def fail() -> None:
        with capture_stderr():
            os.write(2, b"why\n")
            raise RuntimeError

    with pytest.raises(RuntimeError):
        fail()
    os.write(2, b"after\n")
    assert capfd.readouterr().err == "why\nafter\n"
