"""Makes the prompts of an export follow the captions of its dataset. No source is read, and no video is cut."""

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation.exports._edits import prompt_in
from faceloom.curation.exports._frames import Lengths
from faceloom.curation.exports._given_caption import choose_caption
from faceloom.curation.exports._recipes import MUSUBI_LISTS
from faceloom.curation.exports._spoken import said_in
from faceloom.curation.exports._words import Transcript, differs_in_speech, prompt, with_references
from faceloom.curation.exports.outcomes import SPOKEN, fragment_path, read_fragment
from faceloom.curation.exports.targets import Target
from faceloom.curation.ledger import read_fragments
from faceloom.shards._format.sample_captions import SampleCaptions
from faceloom.shards._format.storage import write_atomic, write_table
from faceloom.shards._format.trigger import with_trigger
from faceloom.shards.dataset import ledger_path

_JOURNAL = "outcomes/.rewriting"
"""The part whose text files are being rewritten, and hashes of their new prompts. They tell ours from the user's."""

_Row = dict[str, Any]


@dataclass
class Recaptioned:
    """How many prompts have ``changed``, and the files that keep theirs because the user has ``edited`` them."""

    changed: int = 0
    edited: list[Path] = field(default_factory=list)


def captions_for(
    captions: SampleCaptions, part: int, rows: Sequence[Mapping[str, Any]], default: str
) -> dict[str, str]:
    """What the prompts of these ``rows`` of the ledger are made of, by clip id, in an export whose caption is ``default``."""
    known = captions.read(part, rows)
    texts = {clip: with_trigger(choose_caption(*each, default), captions.trigger) for clip, each in known.items()}
    return {row["clip_id"]: default for row in rows} | texts


def has_caption(target: Target, row: Mapping[str, Any], caption: str) -> bool:
    """Whether the prompt in this ``row`` of ``outcomes/`` was made of ``caption``."""
    if target.speech is None:
        return bool(row["caption"] == caption)
    if row.get("description") is not None:
        return bool(row["description"] == caption)
    # Released versions stored only the whole prompt.
    return differs_in_speech(row["caption"], _prompt(target, row, caption, None))


def follow_captions(
    dataset: Path,
    out: Path,
    target: Target,
    lengths: Lengths,
    default: str,
    parts: Iterable[int],
    before_change: Callable[[], None],
) -> Recaptioned:
    """Rewrite the outdated rows and text files of these ``parts``. Clips without a caption have the ``default``.

    The caller holds the lease of ``out``, and writes its lists. Raises ``OSError`` and :class:`UserError`.
    """
    done, parts, known = Recaptioned(), list(parts), SampleCaptions(dataset)
    in_lists = bool(target.loader.lists) or any(out.glob(MUSUBI_LISTS))
    ledgers = read_fragments([ledger_path(dataset, part) for part in parts], ["clip_id", "labels"])
    for part, ledger in zip(parts, ledgers, strict=True):
        fragment, samples = read_fragment(out, part), ledger.to_pylist()
        captions = captions_for(known, part, samples, default)
        rows = {row["clip_id"]: row for row in fragment.to_pylist()}
        outdated = [
            row
            for clip, row in rows.items()
            if row["outcome"] == "exported" and clip in captions and not has_caption(target, row, captions[clip])
        ]
        new = _renewed(dataset, part, target, lengths, outdated, captions)
        texts = {clip: row["caption"] for clip, row in new.items() if row["caption"] != rows[clip]["caption"]}
        files = {clip: out / target.file("caption", clip) for clip in texts if target.loader.beside}
        for clip, file in list(files.items()):
            if file.exists() and prompt_in(file) not in (rows[clip]["caption"], texts[clip]):
                done.edited.append(files.pop(clip))
                if not in_lists:  # its row goes on saying that the trainer does not get the caption
                    del new[clip], texts[clip]
        if not new:
            continue
        before_change()
        hashes = [_hash(clip, texts[clip]) for clip in files]
        write_atomic(out / _JOURNAL, json.dumps({"part": part, "hashes": hashes}).encode())
        for clip, file in files.items():
            _write(file, texts[clip])
        schema = fragment.schema
        for column in SPOKEN if target.speech is not None and SPOKEN[0].name not in schema.names else ():
            schema = schema.append(column)
        write_table(fragment_path(out, part), pa.Table.from_pylist([*(rows | new).values()], schema))
        (out / _JOURNAL).unlink()
        done.changed += len(texts)
    return done


def undo_interrupted(out: Path, target: Target) -> None:
    """Give the text files that a killed run has rewritten the prompts of their rows. The caption may be another by now."""
    if not (out / _JOURNAL).is_file():
        return
    journal = json.loads((out / _JOURNAL).read_bytes())
    part, hashes = journal["part"], set(journal["hashes"])
    for row in read_fragment(out, part).to_pylist() if hashes and fragment_path(out, part).is_file() else ():
        file = out / target.file("caption", row["clip_id"])
        if row["outcome"] == "exported" and _hash(row["clip_id"], prompt_in(file)) in hashes:
            _write(file, row["caption"])
    (out / _JOURNAL).unlink()


def _renewed(
    dataset: Path, part: int, target: Target, lengths: Lengths, rows: list[_Row], captions: Mapping[str, str]
) -> dict[str, _Row]:
    """The ``rows`` by clip id, with the prompts that cutting would give them now."""
    if target.speech is None or not rows:
        return {row["clip_id"]: row | {"caption": captions[row["clip_id"]]} for row in rows}
    frames = {row["clip_id"]: row.get("frames") or target.written(lengths[-1]) for row in rows}
    words, new = said_in(dataset, part, target, lengths, frames), {}
    for row in rows:
        caption, said = captions[row["clip_id"]], words.get(row["clip_id"])
        cells = {"description": caption, "words": said and said.understood}
        new[row["clip_id"]] = row | cells | {"caption": _prompt(target, row, caption, said)}
    return new


def _prompt(target: Target, row: Mapping[str, Any], caption: str, said: Transcript | None) -> str:
    text = prompt(target.speech, caption, said)
    return with_references(text, voice=row.get("voice_sample") is not None) if target.names_references else text


def _hash(clip: str, text: str | None) -> str:
    return hashlib.sha256(json.dumps([clip, text]).encode()).hexdigest()


def _write(file: Path, text: str) -> None:
    """Write the prompt beside a video. What else a JSON file says stays."""
    if file.suffix == ".json":
        known = json.loads(file.read_bytes()) if file.exists() else {}
        text = json.dumps(known | {"caption": text}, ensure_ascii=False)
    write_atomic(file, text.encode())
