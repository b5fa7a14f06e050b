"""Sentences about a run and its clips that several commands print."""

from collections.abc import Iterator, Mapping
from typing import Any

from faceloom.curation.config import CurationConfig, kept_defaults
from faceloom.curation.preflight import CurationPlan, stand_in_note
from faceloom.curation.rules.reasons import in_words
from faceloom.host._plural import counted


def plan_notes(plan: CurationPlan, given: CurationConfig) -> Iterator[str]:
    """Where ``plan`` differs from what a user who gave these settings may expect, one sentence each."""
    if kept := kept_defaults(given, plan.config):
        yield f"{plan.out} was begun with other defaults, which still apply to it: {', '.join(kept)}"
    if plan.additions is not None and plan.additions.refused:
        clips = counted(plan.additions.refused, "clip")
        yield f"{plan.out} takes nothing more from {clips} of {plan.manifest.path}, taken down wholly or in part"
    if plan.finished:
        return
    if unused := plan.manifest.unused:
        yield f"{plan.manifest.path}: not used: {', '.join(unused)}; put anything worth keeping in labels"
    if note := stand_in_note(plan.config):
        yield note


def why_not_kept(row: Mapping[str, Any], config: CurationConfig | None = None) -> str:
    """What is wrong with the rejected or failed clip in a row of the ledger, without its path and the remedy."""
    if row["outcome"] == "failed":
        return str(row["message"]).removeprefix(row["path"]).lstrip(": ").partition(";")[0]
    return in_words(row["rule"], row["value"], row["threshold"], config)
