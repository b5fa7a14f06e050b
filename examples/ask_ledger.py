"""Find out why videos were rejected: python examples/ask_ledger.py DATASET."""

import sys

from faceloom.audit.explain import explain
from faceloom.audit.sql import ask
from faceloom.audit.what_if import what_if_of

dataset = sys.argv[1]

# The ledger has one row per video or segment. Rows with an of_clip are its additional samples.
query = "SELECT coalesce(rule, outcome), count(*) FROM outcomes WHERE of_clip IS NULL GROUP BY 1 ORDER BY 2 DESC"
for rule, count in ask(dataset, query).rows:
    print(f"{count:6} {rule}")

# Compute what another threshold would keep, without decoding anything.
result = what_if_of(dataset, overrides=["motion.max_yaw_deg=30"])
print("kept with a yaw of at most 30 degrees:", result.funnel(result.now)["kept", ""])

# List every filter for one video, with the measured value and the threshold.
((clip,),) = ask(dataset, "SELECT clip_id FROM outcomes LIMIT 1").rows
for asked in explain(dataset, clip).rules:
    print(f"{asked.rule:25} {asked.verdict:12} {asked.value} {'<=' if asked.at_most else '>='} {asked.threshold}")
