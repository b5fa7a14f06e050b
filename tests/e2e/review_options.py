"""The options of a build that is to be reviewed."""

from tests.e2e.command import BARE, SMALL_FACES

SETTINGS = (*SMALL_FACES, "sample_video.preset=ultrafast", "copies.keep=all", "motion.min_head_range_deg=3")
OPTIONS = ("--for", "diffsynth", "--frames", 33, *BARE, *(word for each in SETTINGS for word in ("--set", each)))
