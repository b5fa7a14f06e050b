"""Manage a build's ``--caption``, ``--trigger`` and ``--captioner``, and give every sample a caption.

The options are stored in the dataset's ``prompts.json``. Each sample first gets a caption that needs no model: the
user's own, the text of ``--caption``, or a sentence made from measurements. If possible, the *writer* of its block does
this during curation. A captioner then replaces the captions that are not the user's own.

A *view* is the crop and length of the clips that the trainer gets, which the captions describe.

Besides the options, the *record* in ``prompts.json`` has two fingerprints of what the stored captions were made for.
``described`` identifies the view of the measured sentences, and ``asked`` the captioner and its question.
"""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import numpy as np
from rich.console import Console

from faceloom import add_ons
from faceloom.builder.display import format_summary_line
from faceloom.builder.request import BuildRequest
from faceloom.captions.prompts.fallback import find_outdated_blocks, make_fallback_captions
from faceloom.captions.prompts.view import ClipFormat
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.ingest.sidecars.captions import catalogue_captions
from faceloom.runtime.cluster import connect
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import MIN_CATALOGUE_BLOCKS
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import add_to_inventory, has_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.caption_origins import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
)
from faceloom.shards.side_tables.captions import COLUMNS, FROM_FILE, StoredCaptions, by_clip, write_captions
from faceloom.shards.side_tables.prompts import PROMPTS_NAME, PromptsRecord, read_prompts, write_prompts
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.text.cells import to_single_line

if TYPE_CHECKING:
    from faceloom.curation.execution.block_writer import BlockCaptioning

_OPTIONS = ("caption", "trigger", "captioner")
_CLEAR_KEYWORD = "none"
"""The value that clears an option. An empty string does so too, but some shells do not pass that on."""

_PHRASE_BY_SOURCE = {
    MEASURED: "generated from a template",
    "measured": "generated from a template",
    CAPTION_OPTION_SOURCE: "from --caption",
    FROM_FILE: "from text files",
    "label": "from your table",
    "table": "from your table",
}


class Captioner(Protocol):
    """What a build needs of the model of ``--captioner``. The add-on ``faceloom/captioning/`` implements and describes it."""

    argument: str
    fingerprint: str

    @property
    def needs_download(self) -> bool:
        """Whether :meth:`check` would download the model."""

    def check(self) -> str:
        """Return the model's name, or raise :class:`UserError` if it cannot be used."""

    def caption_samples(
        self, root: Path, view: ClipFormat, console: Console, address: str | None, *, retry_failed: bool
    ) -> None:
        """Replace the placeholders of the dataset with the model's answers."""


class BuildPrompts:
    """The caption options of a build, and the steps that apply them.

    Options that the request omits keep the values of earlier runs. A new build takes the caption and the trigger from
    the datasets that it reuses. An existing build without ``prompts.json`` keeps its captions as they are, until one
    of the options is passed.

    The constructor and the methods may raise :class:`UserError`.

    Args:
        reused: The datasets of ``--reuse``.
        new: Whether this run begins the build.
    """

    def __init__(self, request: BuildRequest, reused: Sequence[Path], *, new: bool) -> None:
        self._request = request
        self._root = request.dataset
        options = {
            name: _normalise_option(name, value) for name in _OPTIONS if (value := getattr(request, name)) is not None
        }
        # `read_prompts` raises if the dataset has lost its ``prompts.json``. Skip it in that case if options were
        # passed, because they replace the file.
        stored_record = read_prompts(self._root) if not options or has_file(self._root, PROMPTS_NAME) else None
        self._uninherited_captioner = None
        """The captioner of a reused build, which is suggested to the user but not taken over."""
        if stored_record is None and new and (records := list(filter(None, map(read_prompts, reused)))):
            # The captioner is not inherited: frames and an API key go only to an address that the user named for this
            # build.
            self._uninherited_captioner = (
                None if "captioner" in options else next(filter(None, (record.captioner for record in records)), None)
            )
            for option in (name for name in ("caption", "trigger") if name not in options):
                # The reused builds must agree on each option that is inherited.
                options[option], *other_values = {getattr(record, option) for record in records}
                if other_values:
                    raise UserError(
                        f"{request.reused_build_names} have different values of --{option}; pass one for this build, "
                        "or `none`"
                    )

        self._is_active = new or stored_record is not None or bool(options)
        self._record = (stored_record or PromptsRecord()).model_copy(update=options)
        self._captioner = _make_captioner(self._record, is_passed="captioner" in options)
        if self._captioner is not None:
            self._record = self._record.model_copy(update={"captioner": self._captioner.argument})
        self._captioner_fingerprint = self._captioner.fingerprint if self._captioner else None

    def describe(self) -> str | None:
        """Return the plan's line on where the captions will come from, or None if this build manages no prompts."""
        if not self._is_active:
            return None
        origin = "the text of --caption" if self._record.caption else "generated from a template"
        if self._captioner is not None:
            origin = f"from {self._captioner.argument}{' (to be downloaded)' * self._captioner.needs_download}"
        trigger_text = f"; trigger word: {self._record.trigger}" if self._record.trigger else ""
        return f"{origin}, for samples without a caption of your own{trigger_text}"

    def check(self, *, downloads: bool = True) -> None:
        """Raise :class:`UserError` if the captioner cannot be used.

        Args:
            downloads: Whether its model may be downloaded. If not, a model that is missing is not checked.
        """
        if self._captioner is not None and (downloads or not self._captioner.needs_download):
            self._captioner.check()

    def prepare(self, view: ClipFormat | None, committed: Collection[int]) -> "BlockCaptioning | None":
        """Store the options before curation, for a resumed run, and return how the writers should caption samples.

        Caption files that killed writers have left for unfinished blocks are deleted.

        Args:
            view: The crop and length that the captions should describe, or None.
            committed: The blocks that have already been written.

        Returns:
            None if the writers should make no captions: without a view, if the stored captions describe another view,
            or if this build manages no prompts. In the first two cases, :meth:`apply` makes them.
        """
        from faceloom.captions.prompts.in_writer import caption_sample, clear_uncommitted_captions
        from faceloom.curation.execution.block_writer import BlockCaptioning

        if not self._is_active:
            return None
        with lease_for_writing(self._root, "build", "captions"):
            self._save_record()
            captioned_blocks = clear_uncommitted_captions(self._root, committed)

            # No block has captions yet, so all will be made for this view, and the record can already say so.
            if view is not None and not captioned_blocks:
                # Write an inventory before `described` is set. A dataset with `described` but no inventory counts as a
                # finished build, and must then have all the files of one.
                add_to_inventory(self._root, [PROMPTS_NAME])
                self._save_record(described=_fingerprint_view(view), asked=self._captioner_fingerprint)
        if view is None or self._record.described != _fingerprint_view(view):
            return None
        return BlockCaptioning(partial(caption_sample, view, self._record.caption), captioned_blocks)

    def apply(self, view: ClipFormat, console: Console) -> None:
        """Give each sample of the complete dataset an up-to-date caption, running the captioner if there is one.

        Measured captions are made again if the view has changed. Earlier answers are discarded if the captioner or its
        question has.
        """
        if not self._is_active:
            return
        view_fingerprint = _fingerprint_view(view)
        redescribe = view_fingerprint != self._record.described
        forget = self._captioner_fingerprint != self._record.asked
        if forget:
            self.check()  # Check the new captioner before the old one's answers are discarded.
        with lease_for_writing(self._root, "build", "captions") as lease:
            # Clear the fingerprint first, because an interrupted run would leave captions of both views.
            if redescribe:
                self._save_record(described=None)
            self._store_fallback_captions(view, lease, redescribe=redescribe, forget=forget)
            self._save_record(described=view_fingerprint, asked=self._captioner_fingerprint)

        if self._captioner is not None:
            # Passing --captioner again retries the samples on which it has failed.
            self._captioner.caption_samples(
                self._root, view, console, self._request.address, retry_failed=self._request.captioner is not None
            )

    def format_lines(self) -> Iterator[str]:
        """Yield the summary's lines on where the prompts came from, and on a captioner that was not inherited."""
        if self._is_active or self._request.target is not None:
            yield from describe_prompt_origins(self._root)
        if self._uninherited_captioner:
            option = shlex.join(["--captioner", self._uninherited_captioner])
            yield (
                "note: the reused build has a captioner, which is not inherited; to use it here too, run this "
                f"command again with {option}"
            )

    def _store_fallback_captions(self, view: ClipFormat, lease: Lease, *, redescribe: bool, forget: bool) -> None:
        """Store the captions that need no model, where the writers have not made them or they are outdated.

        Args:
            redescribe: Make the measured captions again.
            forget: Discard the captioner's answers.
        """
        root = self._root
        caption_option = self._record.caption
        catalogue_captions(root)
        blocks: Sequence[int] = range(DatasetRecord.load_complete(root).manifest.blocks)
        if not (blocks := blocks if redescribe or forget else list(find_outdated_blocks(root, blocks, caption_option))):
            return
        make_captions = partial(
            make_fallback_captions,
            taken_down=read_takedown_keys(root),
            view=view,
            caption=caption_option,
            redescribe=redescribe,
            forget=forget,
        )

        # Describe a few blocks in this process, and many on the cluster. Either way, only this process writes.
        if len(blocks) < MIN_CATALOGUE_BLOCKS:
            captions_by_block = iter_with_progress(
                (make_captions(root, block) for block in blocks), len(blocks), "block"
            )
        else:
            connect(self._request.address)
            captions_by_block = map_tasks(partial(make_captions, root.absolute()), blocks, "block")
        for block, captions, stored_table in zip(
            blocks, captions_by_block, StoredCaptions(root).read(blocks), strict=True
        ):
            if captions != by_clip(stored_table):
                lease.check()
                write_captions(root, block, captions)
        catalogue_captions(root)

    def _save_record(self, **changes: str | None) -> None:
        """Apply changes to the record, and write ``prompts.json`` if it is missing or differs."""
        self._record = self._record.model_copy(update=changes)
        if not has_file(self._root, PROMPTS_NAME) or self._record != read_prompts(self._root):
            write_prompts(self._root, self._record)


def _make_captioner(record: PromptsRecord, *, is_passed: bool) -> Captioner | None:
    """Create the captioner that the options name, or return None if they name none.

    Args:
        is_passed: Whether the name comes from this command, and has yet to be checked and put into its stored form.
    """
    if record.captioner is None:
        return None
    name = add_ons.normalise_captioner(record.captioner) if is_passed else record.captioner
    return add_ons.BuildCaptioner(name, trigger=record.trigger is not None)


def _fingerprint_view(view: ClipFormat) -> str:
    """Return a fingerprint of the clip lengths, frame rate and crop that measured captions describe."""
    # Changing the revision would rewrite the stored sentences of every existing build.
    return fingerprint(view=(view.lengths, view.fps, view.crop), revision=1)


def _normalise_option(option: str, value: object) -> str | None:
    """Return an option's value as a trimmed text, or None if it clears the option. Raise :class:`UserError` if invalid."""
    if not isinstance(value, str) and not (option == "captioner" and isinstance(value, Path)):
        raise UserError(f'{option}={value!r}: pass a string, or "" to clear the value')
    text = str(value).strip() if option == "captioner" else to_single_line(str(value))
    return None if text.lower() in ("", _CLEAR_KEYWORD) else text


def describe_prompt_origins(root: Path) -> Iterator[str]:
    """Yield one line that counts the captions of a complete dataset by origin, or nothing if it has no samples.

    Samples that are left out of training are not counted.

    The column ``caption_from`` has the *source* of each caption, meaning who wrote it, and is null for a sample without
    one. Sources with the prefix ``build:`` are the build's own. ``label`` is the user's list of videos, ``file`` is a
    text file beside the video, and ``table`` and the plain ``measured`` come from ``faceloom captions``. Any other
    source is shown by its name, which is usually that of a model. A suffix marks the samples on which the captioning
    model has failed.
    """
    table = SampleTable(root)
    trigger = table.sources.captions.trigger
    counts_by_phrase = Counter[str]()
    caption_hashes = []
    num_failed = 0
    for batch in table.iter_batches(COLUMNS):
        caption_hashes.append(np.fromiter(map(hash, batch["caption"].unique().to_pylist()), np.int64))
        for origin, num_samples in map(dict.values, batch["caption_from"].value_counts().to_pylist()):
            if origin is None:
                counts_by_phrase["with the default text"] += num_samples
            else:
                source = origin.removesuffix(CAPTIONER_FAILED_SUFFIX)
                counts_by_phrase[_PHRASE_BY_SOURCE.get(source, f"from {source.removeprefix(BUILD_SOURCE_PREFIX)}")] += (
                    num_samples
                )
                num_failed += num_samples * (source != origin)
    if not counts_by_phrase:
        return
    # Count the distinct hashes by sorting them, because a set would take gigabytes.
    num_distinct_texts = 1 + int(np.count_nonzero(np.diff(np.sort(np.concatenate(caption_hashes)))))
    line = ", ".join(f"{count:,} {phrase}" for phrase, count in counts_by_phrase.most_common())
    line += f" ({num_distinct_texts:,} unique)"
    line += f"; trigger word: {trigger}" if trigger else ""
    if num_failed:
        line += f"; the captioner failed on {pluralize(num_failed, 'sample', grouped=True)} (pass --captioner again to retry)"
    yield format_summary_line("Captions", line)
