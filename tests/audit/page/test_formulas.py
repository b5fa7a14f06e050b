import pytest

from faceloom.audit.page.contents import describe
from faceloom.curation.rules.expressions import choice, maximum, minimum, setting, statistic, where

YAW, PITCH = statistic("yaw_p95_deg"), statistic("pitch_p95_deg")
MAX_YAW = setting("motion.max_yaw_deg")


@pytest.mark.parametrize(
    ("expression", "text"),
    [
        (abs(YAW), "|yaw_p95_deg|"),
        (YAW / (2 * MAX_YAW), "yaw_p95_deg / (2 * motion.max_yaw_deg)"),
        (maximum(maximum(YAW, PITCH), minimum(YAW, 1)), "max(yaw_p95_deg, pitch_p95_deg, min(yaw_p95_deg, 1))"),
        (where(YAW < MAX_YAW, PITCH, 0), "pitch_p95_deg if yaw_p95_deg < motion.max_yaw_deg else 0"),
        (
            choice("motion.mode", any=YAW, all=PITCH),
            "yaw_p95_deg if motion.mode is any; pitch_p95_deg if motion.mode is all",
        ),
    ],
)
def test_an_expression_reads_as_a_formula(expression, text):
    assert describe(expression) == text
