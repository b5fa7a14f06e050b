"""Makes the prompts of an export follow the captions of its dataset. No source is read, and no video is cut."""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.exports._mirror import OUTCOMES
from faceloom.exports._prompts.given_caption import choose_caption
from faceloom.exports._prompts.spoken import read_clip_speech
from faceloom.exports._prompts.words import (
    Transcript,
    add_silence_sentence,
    build_prompt,
    format_reference_prompt,
    is_same_except_speech,
)
from faceloom.exports._record import ExportRecord
from faceloom.exports._storage import find_files, read_bytes_if_exists
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.lists import find_lists
from faceloom.exports._updating.edits import is_edited, read_prompt_file
from faceloom.exports.outcomes import SPOKEN, _find_fragment, _open_fragments, _store_fragment, read_fragment
from faceloom.exports.targets import Target
from faceloom.managing._music import find_music
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.cuts import find_renamed_samples
from faceloom.shards._decisions.sample_captions import SampleCaptions
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.storage._whole_files import map_parts, remove_files, write_atomic

_JOURNAL = ".rewriting"
"""Begins the name of a file with hashes of the new prompts of a part's text files. They tell ours from the user's."""
_FEW_PARTS = 16
"""For so few, starting tasks takes longer than the work."""

_Row = dict[str, Any]


def resolve_export_captions(
    captions: SampleCaptions, part: int, rows: Sequence[Mapping[str, Any]], default: str
) -> dict[str, str]:
    """What the prompts of these ``rows`` of the ledger are made of, by clip id, in an export whose caption is ``default``."""
    known = captions.read(part, rows)
    texts = {clip: add_trigger_word(choose_caption(*each, default), captions.trigger) for clip, each in known.items()}
    return {row["clip_id"]: default for row in rows} | texts


def has_caption(target: Target, row: Mapping[str, Any], caption: str) -> bool:
    """Whether the prompt in this ``row`` of ``outcomes/`` was made of ``caption``."""
    if target.speech is None:
        return bool(row["caption"] == _prompt(target, row, caption, None))
    if row.get("description") is not None:
        return bool(row["description"] == caption)
    # Released versions stored only the whole prompt.
    return is_same_except_speech(row["caption"], _prompt(target, row, caption, None))


def sync_prompts(
    dataset: Path, out: Path, record: ExportRecord, parts: Sequence[int], before_change: Callable[[], None]
) -> tuple[int, list[Path]]:
    """Rewrite the outdated prompts of these ``parts``. Returns their number, and the edited files that keep theirs.

    The caller holds the lease of ``out``, and writes its lists. Raises ``OSError`` and :class:`UserError`.
    """
    target = record.target
    lengths = record.lengths
    in_lists = bool(find_lists(out, target))
    rewrite = partial(_rewrite, dataset.absolute(), out.absolute(), target, lengths, in_lists)
    outdated = find_outdated_prompts(dataset, out, target, record.caption, parts)
    if len(parts) < _FEW_PARTS:
        done = [rewrite(each, before_change) for each in list(outdated)]
    else:
        before_change()
        done = list(map_tasks(rewrite, outdated, "block"))
    return sum(changed for changed, _ in done), [out / name for _, edited in done for name in edited]


def find_outdated_prompts(
    dataset: Path, out: Path, target: Target, default: str, parts: Sequence[int]
) -> Iterator[tuple[int, dict[str, str]]]:
    """Each part whose exported clips need other captions, with these captions by clip id."""
    table = SampleTable(dataset)
    columns = ["part", "clip_id", "caption", "caption_from"]
    read = _open_fragments(out, ["clip_id", "outcome", "caption", "description", "voice_sample", "silence"])
    trigger = table.sources.captions.trigger

    def read_captions(some: Sequence[int]) -> Iterator[tuple[int, str, str]]:
        for batch in table.iter_batches(columns, "stored", some):
            for part, clip, text, source in zip(*batch.to_pydict().values(), strict=True):
                yield part, clip, add_trigger_word(choose_caption(text, source, default), trigger) if text else default

    twins = find_renamed_samples(dataset, table.sources.replaced)
    today = {clip: text for _, clip, text in read_captions(sorted({new["part"] for _, new in twins}))}
    of_twins = {old["clip_id"]: today.get(new["clip_id"]) for old, new in twins}
    for part, own in groupby(read_captions(parts), itemgetter(0)):
        captions = {clip: of_twins.get(clip) or text for _, clip, text in own}
        rows = (row for row in read(part).to_pylist() if row["outcome"] == "exported" and row["clip_id"] in captions)
        if clips := [row["clip_id"] for row in rows if not has_caption(target, row, captions[row["clip_id"]])]:
            yield part, {clip: captions[clip] for clip in clips}


def _rewrite(
    dataset: Path,
    out: Path,
    target: Target,
    lengths: Lengths,
    in_lists: bool,
    outdated: tuple[int, dict[str, str]],
    before_change: Callable[[], None] = lambda: None,
) -> tuple[int, list[str]]:
    """Returns the number of the part's prompts that have changed, and the text files that the user has edited."""
    part, captions = outdated
    fragment = read_fragment(out, part)
    rows = {row["clip_id"]: row for row in fragment.to_pylist()}
    new = _renewed(dataset, part, target, lengths, [rows[clip] for clip in captions], captions)
    texts = {clip: row["caption"] for clip, row in new.items() if row["caption"] != rows[clip]["caption"]}
    files = {clip: out / target.file("caption", clip) for clip in texts if target.loader.beside and not target._packed}

    def for_each_file(do: Callable[[str], object]) -> dict[str, object]:
        clips = list(files)
        return dict(zip(clips, map_parts(out, lambda at: do(clips[at]), range(len(clips))), strict=True))

    found = for_each_file(lambda clip: is_edited(files[clip], rows[clip]["caption"], texts[clip]))
    for clip in (edited := [clip for clip in found if found[clip]]):
        del files[clip]
        if not in_lists:  # its row goes on saying that the trainer does not get the caption
            del new[clip], texts[clip]
    if new:
        before_change()
        journal = out / OUTCOMES / f"{_JOURNAL}-{part}"
        hashes = [_hash(clip, texts[clip]) for clip in files]
        write_atomic(journal, json.dumps({"part": part, "hashes": hashes}).encode())
        for_each_file(lambda clip: _write(files[clip], texts[clip]))
        schema = fragment.schema
        for column in SPOKEN if target.speech is not None and SPOKEN[0].name not in schema.names else ():
            schema = schema.append(column)
        _store_fragment(out, part, pa.Table.from_pylist([*(rows | new).values()], schema))
        remove_files([journal])
    return len(texts), [target.file("caption", clip) for clip in edited]


def roll_back_interrupted_prompts(out: Path, target: Target) -> None:
    """Give the text files that a killed run has rewritten the prompts of their rows. The caption may be another by now."""
    list(
        map_tasks(
            partial(_undo, out.absolute(), target), find_files(out.absolute() / OUTCOMES, f"{_JOURNAL}*"), "block"
        )
    )


def _undo(out: Path, target: Target, path: Path) -> None:
    journal = json.loads(read_bytes_if_exists(path) or "{}")  # a repeated task may find none
    hashes = set(journal.get("hashes", ()))
    for row in _find_fragment(out, journal["part"]).to_pylist() if hashes else ():
        file = out / target.file("caption", row["clip_id"])
        if row["outcome"] == "exported" and _hash(row["clip_id"], read_prompt_file(file)) in hashes:
            _write(file, row["caption"])
    remove_files([path])


def _renewed(
    dataset: Path, part: int, target: Target, lengths: Lengths, rows: list[_Row], captions: Mapping[str, str]
) -> dict[str, _Row]:
    """The ``rows`` by clip id, with the prompts that cutting would give them now."""
    if target.speech is None or not rows:
        return {row["clip_id"]: row | {"caption": _prompt(target, row, captions[row["clip_id"]], None)} for row in rows}
    frames = {row["clip_id"]: row.get("frames") or target.written(lengths[-1]) for row in rows}
    words = read_clip_speech(dataset, part, target, lengths, frames)
    new = {}
    music = find_music(dataset, part) if target.speech else set()
    for row in rows:
        caption = captions[row["clip_id"]]
        said = None if row.get("silence") else words.get(row["clip_id"])
        cells = {"description": caption, "words": said and said.reliable_text}
        new[row["clip_id"]] = row | cells | {"caption": _prompt(target, row, caption, said, row["clip_id"] in music)}
    return new


def _prompt(target: Target, row: Mapping[str, Any], caption: str, said: Transcript | None, music: bool = False) -> str:
    caption = add_silence_sentence(caption, row.get("silence"))
    text = build_prompt(target.speech, caption, said, music=music, loosely=target._revision > 1)
    return format_reference_prompt(text, voice=row.get("voice_sample") is not None) if target.names_references else text


def _hash(clip: str, text: str | None) -> str:
    return hashlib.sha256(json.dumps([clip, text]).encode()).hexdigest()


def _write(file: Path, text: str) -> None:
    """Write the prompt beside a video. What else a JSON file says stays."""
    if file.suffix == ".json":
        known = json.loads(read_bytes_if_exists(file) or "{}")
        text = json.dumps(known | {"caption": text}, ensure_ascii=False)
    write_atomic(file, text.encode())
