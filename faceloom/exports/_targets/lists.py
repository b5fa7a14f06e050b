"""Writes the files of an export that name its videos: lists, configurations and README."""

import json
import re
import shutil
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, partial
from itertools import chain, count, islice
from json.encoder import encode_basestring
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, Any

from faceloom.exports._moving import update_moved_paths, write_relocate_script
from faceloom.exports._relocate import quote
from faceloom.exports._storage import find_files, get_trainer_path, write_unless_edited
from faceloom.exports._targets.contents import DATASET_TOML, README, ExportContents, TrainerListEntry
from faceloom.exports._targets.dataset_toml import write_dataset_toml
from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.readme import compose_readme
from faceloom.exports._targets.sizes import Size
from faceloom.exports._targets.target import SAMPLE_SIZE, Target
from faceloom.storage._whole_files import remove_files, write_atomic
from faceloom.storage.transfers import current

_SPOOLED_BYTES = 1 << 22
_ANY_ID, _ANY_PROMPT = "\ud800" * 16, "\ud801"
"""No path can have these characters."""


def find_lists(out: Path, target: Target) -> list[Path]:
    """The lists from which the trainer reads the prompts of ``out``."""
    if apart := target._trainer.bucket_lists:
        return find_files(out, apart.pattern)
    return [out / target.listing] if target.loader.lists else []


def write_all_lists(
    out: Path, target: Target, lengths: Lengths, clips: Iterable[TrainerListEntry], unchanged: bool = False
) -> list[Path]:
    """It does not hold the clips in memory. See :func:`write_dataset_toml` for ``unchanged`` and the result."""
    if target._packed:  # its list and README follow the tars
        return []
    buckets: set[tuple[Size, int]] = set()
    lists: dict[str, IO[bytes]] = {}
    stills = target._list_stills(out)
    clips = iter(clips)
    first = list(islice(clips, 1))
    samples = count(len(stills))
    clips = (clip for clip, _ in zip(chain(first, clips), samples, strict=False))
    apart = target._trainer.bucket_lists
    update_moved_paths(out)

    def bucket_of(clip: TrainerListEntry) -> tuple[Size, int]:
        bucket = clip.size or SAMPLE_SIZE, clip.frames or lengths[-1]
        if clip.size or clip.frames or target._digits:
            buckets.add(bucket)
        return bucket

    with ExitStack() as stack:
        if target.loader.lists:
            spell = _make_speller(partial(_make_row, target))
            rows = chain(
                (spell(clip, bucket_of(clip)[0]) for clip in clips),
                (json_line({"video": still.file, "caption": still.prompt}).encode() for still in stills),
            )
            write_atomic(out / target.listing, partial(_write_list, target, rows))
        elif apart and target.recipe:
            spell, name_list = (
                _make_speller(partial(apart.make_row, get_trainer_path(out), target)),
                cache(apart.name_list),
            )
            for clip in clips:
                bucket = bucket_of(clip)
                if (name := name_list(*bucket, lengths)) not in lists:
                    spool = partial(SpooledTemporaryFile, _SPOOLED_BYTES, dir=current().config.scratch)
                    lists[name] = stack.enter_context(spool())
                lists[name].write(spell(clip, bucket[0]) + b"\n")
        else:
            for clip in clips:
                bucket_of(clip)
        sizes = {size for size, _ in buckets}
        voice = target.file("voice", first[0].clip_id) if first and "voice" in target.parts else None
        contents = replace(
            target._make_contents(out, lengths, sizes, stills, bool(first)), buckets=buckets, voice=voice
        )
        contents = replace(contents, samples=next(samples))
        files = _configure(target, contents, sizes)
        named = [name for name in lists if f'/{name}"' in files[DATASET_TOML]]
        for name in named:
            lists[name].seek(0)
            write_atomic(out / name, partial(shutil.copyfileobj, lists[name]))
    copies = []
    for name, text in files.items():
        if name != DATASET_TOML:
            write_unless_edited(out / name, text)
        else:
            copies = write_dataset_toml(out, text, unchanged)
    if apart:  # the last clip of a bucket may have been taken down or dropped
        remove_files([path for path in find_files(out, apart.pattern) if path.name not in named])
    if files:
        write_relocate_script(out)
    arguments = target._format_arguments("$EXPORT", contents, sizes)
    readme = compose_readme(target._guide, contents, arguments, relocates=bool(files))
    write_unless_edited(out / README, readme, "<!-- {} -->")
    return copies


def _make_speller(
    make_row: Callable[[TrainerListEntry], Mapping[str, object]],
) -> Callable[[TrainerListEntry, Size], bytes]:
    """Gives the row of a clip in a size as JSON. Filling in a pattern is several times faster than making each row."""

    @cache
    def make_pattern(size: Size, voiced: bool) -> str:
        line = json_line(make_row(TrainerListEntry(_ANY_ID, _ANY_PROMPT, size, None, voiced)))
        line = line.replace("{", "{{").replace("}", "}}").replace(_ANY_ID, "{0}").replace(f'"{_ANY_PROMPT}"', "{1}")
        return re.sub(f"{_ANY_ID[0]}+", lambda subfolder: f"{{0:.{len(subfolder[0])}}}", line)

    def spell(clip: TrainerListEntry, size: Size) -> bytes:
        texts = encode_basestring(clip.clip_id)[1:-1], encode_basestring(clip.prompt)
        return escape_breaks(make_pattern(size, clip.voiced).format(*texts)).encode()

    return spell


def _make_row(target: Target, clip: TrainerListEntry) -> dict[str, Any]:
    row = target.row(clip.clip_id, clip.prompt)
    if "width" in target.loader.constants:
        row["width"], row["height"] = clip.size or SAMPLE_SIZE
    return row


def _write_list(target: Target, rows: Iterable[bytes], stream: IO[bytes]) -> None:
    in_lines = target.listing.endswith(".jsonl")
    stream.write(b"" if in_lines else b"[")
    before = b"" if in_lines else b"\n"
    for row in rows:
        stream.write(before + row)
        before = b"\n" if in_lines else b",\n"
    stream.write(before if in_lines else b"\n]\n")  # an empty line would stop the trainer


def _configure(target: Target, contents: ExportContents, sizes: Collection[Size]) -> Mapping[str, str]:
    """The text of each configuration file by its name."""
    is_plain = contents.has_clips and len(contents.lengths) == 1 and not (contents.subfolders or contents.control)
    if target.settings is not None and target._uses_sample_size(sizes) and is_plain:
        places = {"videos": quote(contents.videos), "cache": quote(contents.out / "cache")}
        text = target.settings.format(**places, frames=contents.frames)
        return {DATASET_TOML: text + target._trainer.extend_settings(contents)}
    return {} if target.recipe is None else target.recipe(contents)


def json_line(row: Mapping[str, object]) -> str:
    """A row of a list. It is one line even for ``str.splitlines``, which knows more line breaks than JSON escapes."""
    return escape_breaks(json.dumps(row, ensure_ascii=False))


def escape_breaks(text: str) -> str:
    """The same for a row that is JSON already."""
    return text.replace("\x85", "\\u0085").replace("\u2028", "\\u2028").replace("\u2029", "\\u2029")
