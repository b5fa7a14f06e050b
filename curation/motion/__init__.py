"""Step 2 of the paper's data pipeline: the head-angle and mouth-motion filters (SkyReels-A1 §5.1).

The input is the landmarks of a *window*, a range of frames that can become a training sample. The output is statistics
of head and mouth motion, which the filters in ``curation/rules/table.py`` compare with their thresholds. A build calls
:func:`statistics_of_motion` from ``curation/_select/trial.py``.
"""

from faceloom.curation.motion._motion import MOTION_STATISTICS as MOTION_STATISTICS
from faceloom.curation.motion._motion import MotionConfig as MotionConfig
from faceloom.curation.motion._motion import beyond_limits as beyond_limits
from faceloom.curation.motion._motion import keep_own_motion as keep_own_motion
from faceloom.curation.motion._motion import measure_expression_strength as measure_expression_strength
from faceloom.curation.motion._motion import measure_held_yaw_deg as measure_held_yaw_deg
from faceloom.curation.motion._motion import measure_jitter_cm as measure_jitter_cm
from faceloom.curation.motion._motion import motion_score as motion_score
from faceloom.curation.motion._motion import own_motion as own_motion
from faceloom.curation.motion._motion import pose_ratio as pose_ratio
from faceloom.curation.motion._motion import statistics_of_motion as statistics_of_motion
