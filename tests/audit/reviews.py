"""Make up the reviews, marks and spot checks of a dataset."""

import csv
from pathlib import Path

import numpy as np

from faceloom.audit.marks.spot_check import sample_spot_check
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import ReviewDecision, SpotCheckAnswer
from faceloom.shards.decisions.left_out import read_left_out
from faceloom.text.cells import guarded

HEADER = "clip_id,source,start,end,outcome,reason,verdict,note\n"


def table(path: Path, *rows: str, header: str = HEADER) -> Path:
    path.write_text(header + "".join(f"{row}\n" for row in rows), "utf-8")
    return path


def reviewed(path: Path, decisions: list[Decision], wrong: dict[int, str]) -> Path:
    """The saved reviews of all ``decisions``; those at ``wrong`` with a note, and all others as decided rightly."""
    with path.open("w", encoding="utf-8", newline="") as file:
        out = csv.writer(file)
        out.writerow(HEADER.strip().split(","))
        for number, decision in enumerate(decisions):
            outcome = decision.outcome
            said = ("rejected", outcome.rule) if isinstance(outcome, Rejected) else ("kept", "")
            verdict = ("wrong", guarded(wrong[number])) if number in wrong else ("right", "")
            out.writerow([decision.clip.clip_id, decision.clip.source_key, 0, "", *said, *verdict])
    return path


def draw(root, clips, seed=0):
    return sample_spot_check(SampleTable(root), clips, np.random.default_rng(seed))


def answer(questions, judge):
    return [
        ReviewDecision(
            action="check", of=each.of, places=each.places, check=SpotCheckAnswer(question=each.id, mark=judge(each))
        )
        for each in questions
        for _ in range(2 if each.of == "clip" and judge(each) != "unfit" else 1)
    ]


def dropped(root):
    return set(read_left_out(root)["clip_id"].to_pylist())
