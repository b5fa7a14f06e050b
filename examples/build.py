"""Export clips for musubi-tuner: python examples/build.py FOOTAGE OUT."""

import sys

import faceloom

result = faceloom.build(sys.argv[1], sys.argv[2], target="musubi", settings={"motion.max_yaw_deg": 35})
print(f"{result.exported} clips, {result.seconds_out:.0f} of {result.seconds_in:.0f} s")
for reason in result.reasons:
    print(reason.clips, reason.outcome, reason.name)
