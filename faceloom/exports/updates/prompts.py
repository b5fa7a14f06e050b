"""Update the prompts of an export to match the captions of its dataset. No source is read, and no video is extracted.

A *caption* describes a sample. The *prompt* is the text that the trainer gets, which may add the spoken words and the
names of references. It is stored in the clip's row in ``outcomes/``, and for some trainers also in a caption file next
to the video.

In a row, the column ``caption`` holds the whole prompt. If the model's prompts quote speech (``target.speech``), then
``description`` holds the caption from which it was built, and ``words`` the transcript. ``silence`` says whether the
person is silent or listens, and ``voice_sample`` names the sample that provides the reference voice. The *trigger word*
is a word that the dataset puts in front of its captions.

Caption files that the user has edited are not overwritten. The others are rewritten before their rows, so a *journal*
records the new prompts first. After a kill, it distinguishes those files from edited ones.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation.audio.stored_music import find_music
from faceloom.curation.audio.transcript import Transcript
from faceloom.exports.clips.speech import read_clip_speech
from faceloom.exports.mirror import OUTCOMES
from faceloom.exports.outcomes import find_fragment, open_fragments, read_fragment, store_fragment
from faceloom.exports.prompts.given_caption import choose_caption
from faceloom.exports.prompts.words import (
    add_silence_sentence,
    build_prompt,
    format_reference_prompt,
)
from faceloom.exports.record import ExportRecord
from faceloom.exports.storage import find_files, read_bytes_if_exists
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.lists import find_lists
from faceloom.exports.targets.target import Target
from faceloom.exports.updates.edits import is_edited, read_prompt_file
from faceloom.exports.updates.migrations import add_spoken_columns, is_same_except_speech
from faceloom.record_types import RowDict
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.decisions.trims import find_renamed_samples
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.storage.whole_files import map_blocks, remove_files, write_atomic

_JOURNAL_PREFIX = ".rewriting"
"""The start of the name of a block's journal, which holds the hashes of the new prompts of its caption files."""
_FEW_BLOCKS = 16
"""Below this number of blocks, the work is done in this process, because starting tasks would take longer."""


def resolve_export_captions(
    captions: SampleCaptions, block: int, rows: Sequence[Mapping[str, Any]], default: str
) -> dict[str, str]:
    """Return the caption from which each sample's prompt is built, by clip id. A stored caption gets the dataset's
    trigger word.

    Args:
        rows: The samples' rows in the dataset's ledger.
        default: The export's ``--caption``, which is used for samples without a usable caption. A custom one also
            replaces placeholder captions.
    """
    stored_captions = captions.read(block, rows)
    resolved_captions = {
        clip_id: add_trigger_word(choose_caption(*text_and_source, default), captions.trigger)
        for clip_id, text_and_source in stored_captions.items()
    }
    return {row["clip_id"]: default for row in rows} | resolved_captions


def has_caption(target: Target, row: Mapping[str, Any], caption: str) -> bool:
    """Return whether the prompt in a fragment's row was built from ``caption``."""
    if target.speech is None:
        return bool(row["caption"] == _build_row_prompt(target, row, caption, None))
    if row.get("description") is not None:
        return bool(row["description"] == caption)
    return is_same_except_speech(row["caption"], _build_row_prompt(target, row, caption, None))


def sync_prompts(
    dataset: Path, out: Path, record: ExportRecord, blocks: Sequence[int], before_change: Callable[[], None]
) -> tuple[int, list[Path]]:
    """Rewrite the outdated prompts of the given blocks.

    The caller must hold the export's lease, and write the trainer's lists afterwards.

    Args:
        before_change: Called before anything is written, possibly several times.

    Returns:
        The number of changed prompts, and the caption files that were left alone because the user has edited them.

    Raises:
        OSError: If a file cannot be read or written.
        UserError: If a table is damaged.
    """
    target = record.target
    lengths = record.lengths
    has_lists = bool(find_lists(out, target))
    rewrite = partial(_rewrite_block_prompts, dataset.absolute(), out.absolute(), target, lengths, has_lists)
    outdated = find_outdated_prompts(dataset, out, target, record.caption, blocks)
    if len(blocks) < _FEW_BLOCKS:
        results = [rewrite(block_captions, before_change) for block_captions in list(outdated)]
    else:
        before_change()
        results = list(map_tasks(rewrite, outdated, "block"))
    return sum(num_changed for num_changed, _ in results), [
        out / name for _, edited_names in results for name in edited_names
    ]


def find_outdated_prompts(
    dataset: Path, out: Path, target: Target, default: str, blocks: Sequence[int]
) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield each block that has exported clips with outdated prompts, together with their new captions by clip id.

    Args:
        default: The export's ``--caption``, which is used for samples without a usable caption. A custom one also
            replaces placeholder captions.
    """
    table = SampleTable(dataset)
    columns = ["part", "clip_id", "caption", "caption_from"]
    read_rows = open_fragments(out, ["clip_id", "outcome", "caption", "description", "voice_sample", "silence"])
    trigger = table.sources.captions.trigger

    # The scope "stored" yields every sample in the dataset's tars, including the dropped and the replaced ones.
    def read_captions(block_numbers: Sequence[int]) -> Iterator[tuple[int, str, str]]:
        for batch in table.iter_batches(columns, "stored", block_numbers):
            for block, clip_id, text, source in zip(*batch.to_pydict().values(), strict=True):
                yield (
                    block,
                    clip_id,
                    add_trigger_word(choose_caption(text, source, default), trigger) if text else default,
                )

    # A clip that is exported under an earlier id gets the caption of its current sample.
    twins = find_renamed_samples(dataset, table.sources.replaced)
    current_captions = {
        clip_id: text for _, clip_id, text in read_captions(sorted({new_sample["part"] for _, new_sample in twins}))
    }
    captions_by_old_id = {
        old_sample["clip_id"]: current_captions.get(new_sample["clip_id"]) for old_sample, new_sample in twins
    }

    for block, block_captions in groupby(read_captions(blocks), itemgetter(0)):
        captions = {clip_id: captions_by_old_id.get(clip_id) or text for _, clip_id, text in block_captions}
        rows = (
            row for row in read_rows(block).to_pylist() if row["outcome"] == "exported" and row["clip_id"] in captions
        )
        if outdated_ids := [row["clip_id"] for row in rows if not has_caption(target, row, captions[row["clip_id"]])]:
            yield block, {clip_id: captions[clip_id] for clip_id in outdated_ids}


def _rewrite_block_prompts(
    dataset: Path,
    out: Path,
    target: Target,
    lengths: Lengths,
    has_lists: bool,
    outdated: tuple[int, dict[str, str]],
    before_change: Callable[[], None] = lambda: None,
) -> tuple[int, list[str]]:
    """Rewrite the outdated prompts of one block, in its caption files and its fragment.

    Args:
        has_lists: Whether the trainer reads the prompts from lists. If so, a row changes even if its caption file is
            edited.
        outdated: The block, and the new captions by clip id.
        before_change: Called before anything is written.

    Returns:
        The number of changed prompts, and the paths within the export of the caption files that the user has edited.
    """
    block, captions = outdated
    fragment = read_fragment(out, block)
    rows = {row["clip_id"]: row for row in fragment.to_pylist()}
    new_rows = _rebuild_prompts(dataset, block, target, lengths, [rows[clip_id] for clip_id in captions], captions)
    changed_prompts = {
        clip_id: row["caption"] for clip_id, row in new_rows.items() if row["caption"] != rows[clip_id]["caption"]
    }
    caption_files = {
        clip_id: out / target.file("caption", clip_id)
        for clip_id in changed_prompts
        if target.loader.caption_suffix and not target.packed
    }

    def for_each_file(action: Callable[[str], object]) -> dict[str, object]:
        clip_ids = list(caption_files)
        return dict(
            zip(clip_ids, map_blocks(out, lambda index: action(clip_ids[index]), range(len(clip_ids))), strict=True)
        )

    # A caption file counts as edited if it holds neither the old prompt nor the new one.
    is_edited_by_id = for_each_file(
        lambda clip_id: is_edited(caption_files[clip_id], rows[clip_id]["caption"], changed_prompts[clip_id])
    )
    for clip_id in (edited_ids := [clip_id for clip_id in is_edited_by_id if is_edited_by_id[clip_id]]):
        del caption_files[clip_id]
        if not has_lists:  # The trainer does not get the new caption, so the row must keep the old prompt.
            del new_rows[clip_id], changed_prompts[clip_id]

    if new_rows:
        before_change()
        journal = out / OUTCOMES / f"{_JOURNAL_PREFIX}-{block}"
        hashes = [_hash_prompt(clip_id, changed_prompts[clip_id]) for clip_id in caption_files]
        write_atomic(journal, json.dumps({"part": block, "hashes": hashes}).encode())
        for_each_file(lambda clip_id: _write_prompt_file(caption_files[clip_id], changed_prompts[clip_id]))

        schema = add_spoken_columns(fragment.schema, target)
        store_fragment(out, block, pa.Table.from_pylist([*(rows | new_rows).values()], schema))
        remove_files([journal])
    return len(changed_prompts), [target.file("caption", clip_id) for clip_id in edited_ids]


def roll_back_interrupted_prompts(out: Path, target: Target) -> None:
    """Reset the caption files that a killed run has rewritten to the prompts in their rows.

    The interrupted change is undone instead of completed, because the caption may have changed again since.
    """
    list(
        map_tasks(
            partial(_roll_back_journal, out.absolute(), target),
            find_files(out.absolute() / OUTCOMES, f"{_JOURNAL_PREFIX}*"),
            "block",
        )
    )


def _roll_back_journal(out: Path, target: Target, journal_path: Path) -> None:
    """Reset the caption files whose prompts a journal lists to the prompts in their rows, and delete the journal."""
    journal = json.loads(read_bytes_if_exists(journal_path) or "{}")  # A repeated task may find no journal.
    hashes = set(journal.get("hashes", ()))
    for row in find_fragment(out, journal["part"]).to_pylist() if hashes else ():
        file = out / target.file("caption", row["clip_id"])
        if row["outcome"] == "exported" and _hash_prompt(row["clip_id"], read_prompt_file(file)) in hashes:
            _write_prompt_file(file, row["caption"])
    remove_files([journal_path])


def _rebuild_prompts(
    dataset: Path, block: int, target: Target, lengths: Lengths, rows: list[RowDict], captions: Mapping[str, str]
) -> dict[str, RowDict]:
    """Return copies of ``rows`` by clip id, with the prompts that extraction would give them from the new ``captions``."""
    if target.speech is None or not rows:
        return {
            row["clip_id"]: row | {"caption": _build_row_prompt(target, row, captions[row["clip_id"]], None)}
            for row in rows
        }
    num_frames_by_id = {row["clip_id"]: row.get("frames") or target.count_written_frames(lengths[-1]) for row in rows}
    transcripts = read_clip_speech(dataset, block, target, lengths, num_frames_by_id)
    new_rows = {}
    ids_with_music = find_music(dataset, block)
    for row in rows:
        caption = captions[row["clip_id"]]
        transcript = None if row.get("silence") else transcripts.get(row["clip_id"])
        cells = {"description": caption, "words": transcript and transcript.reliable_text}
        new_rows[row["clip_id"]] = (
            row
            | cells
            | {"caption": _build_row_prompt(target, row, caption, transcript, row["clip_id"] in ids_with_music)}
        )
    return new_rows


def _build_row_prompt(
    target: Target, row: Mapping[str, Any], caption: str, transcript: Transcript | None, has_music: bool = False
) -> str:
    """Build the prompt for the clip of a fragment's row from a caption and a transcript, as the extractor does."""
    caption = add_silence_sentence(caption, row.get("silence"))
    prompt = build_prompt(target.speech, caption, transcript, music=has_music)
    return (
        format_reference_prompt(prompt, voice=row.get("voice_sample") is not None)
        if target.names_references
        else prompt
    )


def _hash_prompt(clip_id: str, prompt: str | None) -> str:
    """Return the hash by which a journal identifies a clip's prompt."""
    return hashlib.sha256(json.dumps([clip_id, prompt]).encode()).hexdigest()


def _write_prompt_file(file: Path, text: str) -> None:
    """Write a prompt to a caption file. The other fields of a JSON file are preserved."""
    if file.suffix == ".json":
        fields = json.loads(read_bytes_if_exists(file) or "{}")
        text = json.dumps(fields | {"caption": text}, ensure_ascii=False)
    write_atomic(file, text.encode())
