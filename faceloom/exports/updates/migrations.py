"""Find what an update must repair in an export that an earlier release has begun."""

import re
from collections.abc import Callable, Iterator, Set
from pathlib import Path

import pyarrow as pa

from faceloom.exports.outcomes import SPOKEN
from faceloom.exports.record import ExportRecord
from faceloom.exports.storage import find_files
from faceloom.exports.targets.target import Target
from faceloom.exports.updates.actions import ExportUpdatePlan
from faceloom.record_types import RowDict

_ADDED_SPEECH_SENTENCE = re.compile(
    r'(?:The person says[^:]*: "[^"]*"|No one speaks\.)$|(?:The person|<Subject 1>) \(S1\) says: <d>.*?</d>'
)
"""Matches the whole sentence about speech that earlier releases added to a caption."""


def may_mix_licences(record: ExportRecord) -> bool:
    """Return whether an export may have references that revision 1 has chosen, regardless of their licences."""
    return record.revision == 1


def has_outdated_configurations(out: Path, old_record: ExportRecord, new_record: ExportRecord) -> bool:
    """Return whether an update brings an export to a later revision, or the export lacks a newer configuration file."""
    name = new_record.target.trainer.added_configuration
    return old_record.revision < new_record.revision or (name is not None and not find_files(out, name))


def find_clips_without_skeleton(
    record: ExportRecord,
    changes: ExportUpdatePlan,
    read_fragment: Callable[[int], pa.Table],
    list_files: Callable[[], Set[str]],
) -> Iterator[tuple[int, RowDict]]:
    """Yield the block and the row of each clip that must be mended, because it was exported before there were skeletons.

    After an update with the scope ``takedowns`` or ``review``, there may be no run that mends the clips. So for such an
    update, they are yielded only if the model reads pose videos and the trainer's lists are rewritten, which would
    otherwise name missing files. Nothing is done for tar shards.

    Args:
        changes: The update's other changes. Clips that have an action there are skipped.
        list_files: Returns the paths of the clip files in the trainer's folders, relative to the export.
    """
    target = record.target
    writes_lists = changes.actions or changes.recaptioned_blocks or changes.stale_blocks or not record.complete
    if target.packed or not target.missing_parts:
        return
    if changes.scope in ("takedowns", "review") and not (writes_lists and "pose" in target.missing_parts):
        return
    for block in changes.blocks:
        for row in read_fragment(block).to_pylist():
            clip_id = row["clip_id"]
            is_staying = row["outcome"] == "exported" and clip_id not in changes.actions.get(block, ())
            if is_staying and any(target.file(part, clip_id) not in list_files() for part in target.missing_parts):
                yield block, row


def add_spoken_columns(schema: pa.Schema, target: Target) -> pa.Schema:
    """Return a fragment's schema with the columns for prompts that quote speech, which earlier releases did not write."""
    for column in SPOKEN if target.speech is not None and SPOKEN[0].name not in schema.names else ():
        schema = schema.append(column)
    return schema


def is_same_except_speech(text: str, speechless_prompt: str) -> bool:
    """Return whether ``text`` equals the other prompt, apart from whitespace and from a sentence about speech that
    ``text`` may have.

    Earlier releases stored only the whole prompt, and not the caption from which it was built.
    """
    variants = [text]
    if match := _ADDED_SPEECH_SENTENCE.search(text):
        prefix = text[: match.start()].rstrip()
        suffix = text[match.end() :]

        # Adding the sentence may also have added a full stop before it.
        variants += [prefix + suffix, prefix.removesuffix(".") + suffix]
    return any(variant.split() == speechless_prompt.split() for variant in variants)
