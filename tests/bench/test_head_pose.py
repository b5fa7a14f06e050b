"""The benchmark of head pose, on a real face whose roll is known because the test turns the image."""

import cv2
import numpy as np
import pytest
import scipy

from bench.filtering import head_pose


def run(monkeypatch, capsys, folder):
    monkeypatch.setattr("sys.argv", ["head_pose", str(folder)])
    head_pose.main()
    return capsys.readouterr().out


def test_the_error_of_roll_is_that_of_the_label(man, task_file, tmp_path, monkeypatch, capsys):
    image = cv2.resize(man[0, :144, :174, ::-1], None, fx=3, fy=3)
    errors_deg = []
    for turn_deg in (0, 20):
        (folder := tmp_path / str(turn_deg)).mkdir()
        matrix = cv2.getRotationMatrix2D((260, 200), turn_deg, 1)
        cv2.imwrite(str(folder / "a.jpg"), cv2.warpAffine(image, matrix, image.shape[1::-1]))
        cv2.imwrite(str(folder / "blank.jpg"), 0 * image)
        # AFLW2000 counts roll clockwise, so a counter-clockwise turn moves away from this label.
        label = {"Pose_Para": [[0, 0, np.radians(40), 0, 0, 0, 1]], "pt3d_68": np.tile([[260], [200], [0]], 68)}
        for name in ("a", "blank"):
            scipy.io.savemat(folder / f"{name}.mat", label)
        output = run(monkeypatch, capsys, folder)
        assert "1 of 2 faces were found" in output
        (row,) = (line for line in output.splitlines() if "| side |" in line)
        errors_deg.append(float(row.split(" | ")[-1].rstrip("°")))
    assert errors_deg[1] - errors_deg[0] == pytest.approx(20, abs=3)


def test_pointing_names_end_with_the_tilt_and_the_pan(tmp_path):
    (tmp_path / "Personne01").mkdir()
    for name in ("personne01157+15-45.jpg", "personne01157+15-45.txt", "._personne01157+15-45.jpg", "other.jpg"):
        (tmp_path / "Personne01" / name).touch()
    (labelled,) = head_pose.read_labels(tmp_path)
    np.testing.assert_array_equal(labelled.angles_deg, [45, -15, np.nan])


def test_a_folder_without_labels_and_a_broken_label_are_named(tmp_path, monkeypatch, capsys):
    (tmp_path / "a.jpg").touch()
    with pytest.raises(SystemExit):
        run(monkeypatch, capsys, tmp_path)
    assert f"{tmp_path} has no image" in capsys.readouterr().err
    (tmp_path / "a.mat").touch()
    with pytest.raises(SystemExit, match=r"a\.mat is no label"):
        run(monkeypatch, capsys, tmp_path)
