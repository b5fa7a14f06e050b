"""Who is who over the census frames, with faces whose owners are known."""

from types import SimpleNamespace

import pytest

from faceloom.curation.character.face_groups import group_faces_by_person
from faceloom.landmarks.landmarker import Box

SCENES = {
    "a pan by most of the way to the next person": {
        "ann": [300, 300, 110, None, None],
        "bob": [600, 600, 410, 220, 220],
        "cat": [1000, 1000, 810, 620, 620],
        "dan": [None, None, 1080, 890, 890],
    },
    "a turn away during a pan": {
        "ann": [300, None, None, None, 660],
        "bob": [600, 720, 840, 960, 960],
        "cat": [0, 120, 240, 360, 360],
    },
    "a cover while the head moves": {"ann": [300, 300, None, None, None, 440], "bob": [700] * 6},
    "one comes back as the other turns away": {"ann": [800, None, 790], "bob": [970, 970, None]},
    "a lean and back": {"ann": [300, 370, 300, 300, 370, 370]},
    "one looks up as the other turns away": {"ann": [300, 300, None, None], "bob": [None, None, 560, 560]},
    "the same in a row of three": {"ann": [300, None], "bob": [560, 560], "cat": [None, 820]},
    "frames without anybody": {"ann": [None, 300, None, None]},
}
"""Where each person's face of 100 px is in each census frame."""


@pytest.mark.parametrize("scene", SCENES.values(), ids=SCENES)
def test_each_person_has_one_track(scene):
    faces = [
        [
            SimpleNamespace(box=Box(x, 200, x + 80, 300), name=name)
            for name, x in zip(scene, look, strict=True)
            if x is not None
        ]
        for look in zip(*scene.values(), strict=True)
    ]
    found = sorted(sorted({face.name for face in person.values()}) for person in group_faces_by_person(faces))
    assert found == [[name] for name in scene]
