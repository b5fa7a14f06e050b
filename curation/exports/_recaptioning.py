"""Makes the prompts of an export follow the captions of its dataset. No source is read, and no video is cut."""

import json
from collections.abc import Collection
from os.path import commonprefix
from pathlib import Path

import pyarrow as pa

from faceloom.curation.captions.store import caption_texts
from faceloom.curation.exports._words import prompt, with_references
from faceloom.curation.exports.outcomes import fragment_path, read_fragment, write_lists_of
from faceloom.curation.exports.plan import RECORD, read_record
from faceloom.curation.ledger import read_fragments
from faceloom.host._plural import counted
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._format.storage import write_atomic, write_table
from faceloom.shards.dataset import DatasetRecord, ledger_path


def follow_captions(dataset: Path, out: Path, changed: Collection[str]) -> list[str]:
    """Rewrite the outdated prompts of the export ``out``. Returns lines about those, and about the ones that stay.

    A file that the user has edited stays. So do prompts with spoken words, whose timing only the source tells; those of the
    clips whose caption has just ``changed`` are known to be outdated. Raises ``OSError`` and :class:`UserError`.
    """
    rewritten, edited, spoken = 0, list[Path](), 0
    with Lease(lease_path(out), "export"):
        record, parts = read_record(out), range(DatasetRecord.load(dataset).manifest.blocks)
        target, done = record.target, [part for part in parts if fragment_path(out, part).is_file()]
        ledgers = read_fragments([ledger_path(dataset, part) for part in done], ["clip_id", "labels"])
        for part, ledger in zip(done, ledgers, strict=True):
            captions, fragment = caption_texts(dataset, part, ledger.to_pylist()), read_fragment(out, part)
            prompts, before = fragment["caption"].to_pylist(), rewritten
            for at, row in enumerate(fragment.select(["clip_id", "outcome"]).to_pylist()):
                wanted = prompt(target.speech, captions.get(row["clip_id"], record.caption), None)
                if row["outcome"] != "exported" or prompts[at] == wanted:
                    continue
                if target.names_references:
                    wanted = with_references(wanted, voice=fragment["voice_sample"][at].is_valid)
                if target.speech is not None:
                    spoken += row["clip_id"] in changed or not _is_around(wanted, prompts[at])
                    continue
                file = out / target.file("caption", row["clip_id"]) if target.loader.beside else None
                if file is not None and not _replace(file, prompts[at], wanted):
                    edited.append(file)
                    continue
                prompts[at], rewritten = wanted, rewritten + 1
            if rewritten > before:
                # If this is interrupted, the next export writes the lists.
                record.model_copy(update={"complete": False}).write(out / RECORD)
                column = fragment.schema.get_field_index("caption")
                fragment = fragment.set_column(column, fragment.field(column), pa.array(prompts, pa.string()))
                write_table(fragment_path(out, part), fragment)
        if rewritten and record.complete and len(done) == len(parts):
            write_lists_of(out, target, record.lengths, parts)
            record.write(out / RECORD)
    lines = {
        f"{out}: {counted(rewritten, 'prompt')} changed; renew the trainer's cache of prompts": rewritten,
        f"note: {counted(len(edited), 'prompt')} that you have edited in the export, such as {next(iter(edited), '')}, "
        "did not get the new caption; copy it there by hand, or move the export away and run this again": len(edited),
        f"note: {out} has an earlier caption in {counted(spoken, 'prompt')} with spoken words; move that folder away and "
        f"run this again with --for {record.trainer}, which only exports": spoken,
    }
    return [line for line, count in lines.items() if count]


def _is_around(caption: str, whole: str) -> bool:
    """Whether the prompt ``whole`` is ``caption`` with something put in at one place."""
    start = len(commonprefix([caption, whole]))  # noqa: RUF071 - these are no paths
    return whole[start:].endswith(caption[start:])


def _replace(file: Path, old: str, new: str) -> bool:
    """Write the prompt ``new`` into the file beside a video, unless the user has changed the prompt there."""
    is_json = file.suffix == ".json"
    try:
        text = file.read_text("utf-8")
        known = json.loads(text) if is_json else {"caption": text}
    except (FileNotFoundError, ValueError):
        return False
    if not isinstance(known, dict) or known.get("caption") not in (old, new):
        return False
    write_atomic(file, (json.dumps(known | {"caption": new}, ensure_ascii=False) if is_json else new).encode())
    return True
