import pytest

from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import RULES


@pytest.mark.parametrize(
    ("rule", "value", "threshold", "told"),
    [
        ("too_short", 2.3667, 2.6667, "the video lasts 2.4 s (minimum 2.7 s)"),
        ("second_face", 1.0, 0.05, "a second face appears in 100 % of the frames (maximum 5 %)"),
        ("face_too_small", 56.53, 64, "the face is 57 px high (minimum 64 px)"),
        ("face_too_small", 63.8, 64, "the face is 63.8 px high (minimum 64.0 px)"),
        ("no_face", 0.0, 2.6667, "no face was detected"),
        ("too_short", 0.0, 5.0833, "the video has only one frame"),
        ("too_short", 0.4, 5.0833, "the video lasts 0.4 s (minimum 5.1 s)"),
        ("yaw", 45.04, 45, "the head turns 45.04° to the side (maximum 45.00°)"),
        ("identity", 0.4, 0.35, "the shape of the head changes by 0.40 cm (maximum 0.35 cm)"),
        ("speed", 1234.4, 240, "the head turns at 1234°/s (maximum 240°/s)"),
        ("duplicate", 1, 0, "the file is byte-identical to an earlier video"),
    ],
)
def test_a_reason_has_words_units_and_the_limit(rule, value, threshold, told):
    assert in_words(rule, value, threshold) == told


def test_every_rule_has_a_reason():
    assert all(rule.display.message for rule in RULES)


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.name)
def test_a_value_never_looks_like_the_limit_that_it_breaks(rule):
    told = in_words(rule.name, 0.49999, 0.5)
    if "(" in told:
        value, limit = told.split("(m")
        assert limit.split()[1].rstrip(")°") not in value.split()
