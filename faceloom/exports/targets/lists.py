"""Write the files that tell a trainer about an export's clips: the lists of clips, the configuration files and the
README.

A trainer reads one list of all clips, one list per bucket, or no list at all. With ``--hold-out-people``, those lists
have only the clips for training, and the others are in a *validation list* of the same form.

``target.loader.lists`` is non-empty for a trainer with a single list, whose file name is ``target.listing``.
``target.trainer.bucket_lists`` is set for a trainer with one list per bucket. ``target.recipe``, if there is one,
generates the configuration files, and ``target.digits`` is non-zero if the clips are spread over subfolders.
"""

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

from faceloom.exports.relocate_script import quote
from faceloom.exports.relocation import update_moved_paths, write_relocate_script
from faceloom.exports.storage import find_files, get_trainer_path, write_unless_edited
from faceloom.exports.targets.contents import DATASET_TOML, README, ExportContents, TrainerListEntry
from faceloom.exports.targets.dataset_toml import write_dataset_toml
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.readme import compose_readme
from faceloom.exports.targets.target import SAMPLE_SIZE, Target
from faceloom.record_types import Size
from faceloom.storage.transfers import current
from faceloom.storage.whole_files import remove_files, write_atomic

_SPOOLED_BYTES = 1 << 22
"""The size up to which a bucket's list is buffered in memory. A larger one spills into the scratch folder."""
_ID_PLACEHOLDER = "\ud800" * 16
"""Stands for the 16-digit clip id in a row template. It consists of a lone surrogate, which no path can contain."""
_PROMPT_PLACEHOLDER = "\ud801"
"""Stands for the prompt in a row template. It is a lone surrogate, which no path can contain."""


def find_lists(out: Path, target: Target) -> list[Path]:
    """Return the paths of the lists from which the trainer reads the export's prompts, including any validation list. It
    is empty if there are no lists.
    """
    validation_lists = [out / target.validation_listing] if target.validation_listing else []
    if bucket_lists := target.trainer.bucket_lists:
        return find_files(out, bucket_lists.pattern) + validation_lists
    return [out / target.listing, *validation_lists] if target.loader.lists else []


def write_all_lists(
    out: Path,
    target: Target,
    lengths: Lengths,
    clips: Iterable[TrainerListEntry],
    clips_unchanged: bool = False,
    *,
    keep_listing: bool = False,
    held_out_clips: Iterable[TrainerListEntry] = (),
) -> list[Path]:
    """Write the export's lists of clips, its configuration files and its README.

    The clips are streamed, and are not held in memory. Nothing is written for a target that packs its clips into tars.

    Per-bucket lists that are no longer used are deleted. A README or configuration file that the user has edited is not
    replaced, except for ``dataset.toml``; see :func:`write_dataset_toml`.

    Args:
        out: The export's folder.
        lengths: The frame counts that the export's clips may have.
        clips_unchanged: Whether the clips are the same as when ``dataset.toml`` was last written.
        keep_listing: Leave the lists of clips as they are, with any edits by the user. A per-bucket list is then
            written only if it is missing.
        held_out_clips: The clips of the validation list. They are read only if the target has one.

    Returns:
        The path of the backup of an edited ``dataset.toml`` that had to be replaced, as a list with at most one entry.
    """
    if target.packed:  # Its list and README are written together with the tars.
        return []
    buckets: set[tuple[Size, int]] = set()
    list_buffers: dict[str, IO[bytes]] = {}
    stills = target.list_stills(out)

    # Peek at the first clip. The counter advances with each clip that is consumed, so it ends at the number of samples.
    clips = iter(clips)
    first_clips = list(islice(clips, 1))
    sample_counter = count(len(stills))
    clips = (clip for clip, _ in zip(chain(first_clips, clips), sample_counter, strict=False))
    bucket_lists = target.trainer.bucket_lists

    # If the export has been moved, first correct the paths in its configurations, including those that the user has
    # edited.
    update_moved_paths(out)

    if target.validation_listing and not keep_listing:
        _write_validation_list(out, target, target.validation_listing, held_out_clips)

    def record_bucket(clip: TrainerListEntry) -> tuple[Size, int]:
        """Return the clip's bucket, and add it to ``buckets`` if the export records sizes or lengths, or has subfolders."""
        # A clip without a recorded size has the 720×480 crop of its sample in the dataset. A length is recorded only if
        # there are several.
        bucket = clip.size or SAMPLE_SIZE, clip.frames or lengths[-1]
        if clip.size or clip.frames or target.digits:
            buckets.add(bucket)
        return bucket

    with ExitStack() as stack:
        # Consume the clips. A single list is written at once, while per-bucket lists are buffered until the
        # configuration is known. A trainer without lists needs only the buckets and the number of clips.
        if target.loader.lists and not keep_listing:
            encode_row = _make_listing_encoder(out, target)
            rows = chain(
                (encode_row(clip, record_bucket(clip)[0]) for clip in clips),
                (json_line({"video": still.file, "caption": still.prompt}).encode() for still in stills),
            )
            write_atomic(out / target.listing, partial(_write_list, target, rows))
        elif bucket_lists and target.recipe:
            encode_row = _make_row_encoder(partial(bucket_lists.make_row, get_trainer_path(out), target))
            name_list = cache(bucket_lists.name_list)
            for clip in clips:
                bucket = record_bucket(clip)
                if (name := name_list(*bucket, lengths)) not in list_buffers:
                    open_buffer = partial(SpooledTemporaryFile, _SPOOLED_BYTES, dir=current().config.scratch)
                    list_buffers[name] = stack.enter_context(open_buffer())
                list_buffers[name].write(encode_row(clip, bucket[0]) + b"\n")
        else:
            for clip in clips:
                record_bucket(clip)

        sizes = {size for size, _ in buckets}
        voice_path = target.file("voice", first_clips[0].clip_id) if first_clips and "voice" in target.parts else None
        contents = replace(
            target.make_contents(out, lengths, sizes, stills, bool(first_clips)), buckets=buckets, voice=voice_path
        )
        contents = replace(contents, samples=next(sample_counter))
        config_files = _render_config_files(target, contents, sizes)

        # Write only the per-bucket lists that dataset.toml refers to.
        used_list_names = [name for name in list_buffers if f'/{name}"' in config_files[DATASET_TOML]]
        kept_names = {path.name for path in find_lists(out, target)} if keep_listing else set()
        for name in used_list_names:
            if name not in kept_names:
                list_buffers[name].seek(0)
                write_atomic(out / name, partial(shutil.copyfileobj, list_buffers[name]))

    backups = []
    for name, text in config_files.items():
        if name != DATASET_TOML:
            write_unless_edited(out / name, text)
        else:
            backups = write_dataset_toml(out, text, clips_unchanged)
    # Remove unused lists. The last clip of a bucket may have been taken down or dropped.
    if bucket_lists and not keep_listing:
        remove_files([path for path in find_files(out, bucket_lists.pattern) if path.name not in used_list_names])

    # The configurations contain the export's path, so they come with a script that corrects it after a move.
    if config_files:
        write_relocate_script(out)

    arguments = target.format_arguments("$EXPORT", contents, sizes)
    readme = compose_readme(target.guide, contents, arguments, relocates=bool(config_files))
    write_unless_edited(out / README, readme, "<!-- {} -->")
    return backups


def _write_validation_list(out: Path, target: Target, name: str, clips: Iterable[TrainerListEntry]) -> None:
    """Write the held-out clips to the list ``name``, in the form of the trainer's own lists.

    A trainer with a list per bucket gets a single one. No configuration refers to it, so its paths are relative to the
    export, and stay valid after a move.
    """
    bucket_lists = target.trainer.bucket_lists
    encode_row = (
        _make_row_encoder(partial(bucket_lists.make_row, Path(), target))
        if bucket_lists
        else _make_listing_encoder(out, target)
    )
    rows = (encode_row(clip, clip.size or SAMPLE_SIZE) for clip in clips)
    write_atomic(out / name, partial(_write_list, replace(target, listing=name), rows))


def _make_listing_encoder(out: Path, target: Target) -> Callable[[TrainerListEntry, Size], bytes]:
    """Return a function that encodes a clip's row in the trainer's single list, given the clip and its size."""
    if text_list := target.trainer.text_list:
        root = get_trainer_path(out)
        return lambda clip, _: text_list.make_line(root, target, clip.clip_id).encode()
    return _make_row_encoder(partial(_make_row, target))


def _make_row_encoder(
    make_row: Callable[[TrainerListEntry], Mapping[str, object]],
) -> Callable[[TrainerListEntry, Size], bytes]:
    """Return a function that encodes a clip's row as one line of JSON, given the clip and its size.

    A template is built once per size and ``voiced`` flag, because filling it in is several times faster than building
    each row.
    """

    @cache
    def make_template(size: Size, voiced: bool) -> str:
        """Return a format string for a row, in which ``{0}`` is the clip id and ``{1}`` is the quoted prompt."""
        line = json_line(make_row(TrainerListEntry(_ID_PLACEHOLDER, _PROMPT_PLACEHOLDER, size, None, voiced)))
        line = (
            line.replace("{", "{{")
            .replace("}", "}}")
            .replace(_ID_PLACEHOLDER, "{0}")
            .replace(f'"{_PROMPT_PLACEHOLDER}"', "{1}")
        )

        # What remains of the placeholder is a subfolder's name, which is a prefix of the clip id.
        return re.sub(f"{_ID_PLACEHOLDER[0]}+", lambda subfolder: f"{{0:.{len(subfolder[0])}}}", line)

    def encode_row(clip: TrainerListEntry, size: Size) -> bytes:
        escaped_id = encode_basestring(clip.clip_id)[1:-1]
        quoted_prompt = encode_basestring(clip.prompt)
        return escape_breaks(make_template(size, clip.voiced).format(escaped_id, quoted_prompt)).encode()

    return encode_row


def _make_row(target: Target, clip: TrainerListEntry) -> dict[str, Any]:
    """Return a clip's row in the trainer's list, with the clip's own width and height if the list has those columns."""
    row = target.row(clip.clip_id, clip.prompt)
    if "width" in target.loader.constants:
        row["width"], row["height"] = clip.size or SAMPLE_SIZE
    return row


def _write_list(target: Target, rows: Iterable[bytes], stream: IO[bytes]) -> None:
    """Write encoded rows as lines of text, as JSON Lines or as a JSON array, depending on the trainer's list."""
    if text_list := target.trainer.text_list:
        header = [text_list.header.encode()] if text_list.header else []
        stream.writelines(line + b"\n" for line in chain(header, rows))
        return
    is_jsonl = target.listing.endswith(".jsonl")
    stream.write(b"" if is_jsonl else b"[")
    separator = b"" if is_jsonl else b"\n"
    for row in rows:
        stream.write(separator + row)
        separator = b"\n" if is_jsonl else b",\n"
    stream.write(separator if is_jsonl else b"\n]\n")  # An empty line would stop the trainer.


def _render_config_files(target: Target, contents: ExportContents, sizes: Collection[Size]) -> Mapping[str, str]:
    """Return the text of each of the trainer's configuration files, keyed by file name.

    The fixed template ``Target.settings`` is used for a plain export of 720×480 clips, and ``Target.recipe`` otherwise.
    """
    is_plain = contents.has_clips and len(contents.lengths) == 1 and not (contents.subfolders or contents.control)
    if target.settings is not None and target.uses_sample_size(sizes) and is_plain:
        quoted_paths = {"videos": quote(contents.videos), "cache": quote(contents.out / "cache")}
        text = target.settings.format(**quoted_paths, frames=contents.frames)
        return {DATASET_TOML: text + target.trainer.extend_settings(contents)}
    return {} if target.recipe is None else target.recipe(contents)


def json_line(row: Mapping[str, object]) -> str:
    """Encode a row as JSON that is a single line even for ``str.splitlines``, which knows more line breaks than JSON
    escapes.
    """
    return escape_breaks(json.dumps(row, ensure_ascii=False))


def escape_breaks(text: str) -> str:
    """Escape the Unicode line breaks that JSON leaves as they are, but at which ``str.splitlines`` would split the text."""
    return text.replace("\x85", "\\u0085").replace("\u2028", "\\u2028").replace("\u2029", "\\u2029")
