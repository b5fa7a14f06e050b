"""Declare every kind of file in a dataset, and what each command does with it.

A new kind needs only an entry in :data:`DATASET_FILE_KINDS`. The commands that consult it include ``verify``, a repack
and a takedown.

``faceloom apply`` makes a new dataset by judging the ledger under other rules, and ``build --reuse`` starts a new build
from the results of an earlier one.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Literal

from faceloom.shards.catalogue.tables import CATALOGUE_FOLDER
from faceloom.shards.contents import carry_over, checks, columns, erasure
from faceloom.shards.dataset import (
    EARLY_CLIPS_FOLDER,
    LEDGER_FOLDER,
    LENGTHS_NAME,
    NEXT_RECORD_NAME,
    RECORD_NAME,
    SHARD_FOLDER,
    TELEMETRY_FOLDER,
    TRIAL_FOLDER,
    DatasetRecord,
)
from faceloom.shards.decisions.decisions import DECISIONS_NAME
from faceloom.shards.decisions.stills import STILLS_ADVICE, STILLS_FOLDER, STILLS_NAME, read_stills
from faceloom.shards.format.inventory import INVENTORY_NAME, read_inventory
from faceloom.shards.format.tar_check import Problem
from faceloom.shards.layers import LAYERS_FOLDER
from faceloom.shards.side_tables.analysis import ANALYSIS_FOLDER
from faceloom.shards.side_tables.captions import CAPTIONS_ADVICE, CAPTIONS_FOLDER, CAPTIONS_REPAIR, PROGRESS_FOLDER
from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER, read_derivatives
from faceloom.shards.side_tables.measures import MEASURES_FOLDER
from faceloom.shards.side_tables.people import PEOPLE_NAME, PEOPLE_REPAIR_COMMAND, read_people
from faceloom.shards.side_tables.prompts import PROMPTS_ADVICE, PROMPTS_NAME, read_prompts
from faceloom.shards.side_tables.receipts import RECEIPT_FILES, read_receipts
from faceloom.shards.side_tables.relations import RELATIONS_NAME, read_relations_table
from faceloom.shards.side_tables.sides import SIDES_NAME, read_split_sides
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards.side_tables.sources import SOURCES_NAME, read_sources
from faceloom.shards.side_tables.table_uses import TABLES_FOLDER, read_table_uses
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, COPIES_REPAIR_COMMAND, read_copies
from faceloom.storage.atomic_replace import NEXT_FOLDER, RECEIPTS_FOLDER

CARD_NAME = "README.md"
"""The dataset card."""
SHARDS_CARD_NAME = ".huggingface.yaml"
"""The file that declares the samples' format to Hugging Face's ``datasets``, in the folder of the tars."""


class Handling(Enum):
    """Says what a command does with a kind of file for which no function is registered."""

    WITH_BLOCKS = auto()
    """The command's own code handles these files, together with the blocks. For example, ``dataset.json`` lists the
    checksums of the tars and the ledger, so these three can only be checked or written together.
    """
    NOTHING = auto()
    """The command ignores these files."""


WITH_BLOCKS = Handling.WITH_BLOCKS
NOTHING = Handling.NOTHING


@dataclass(frozen=True)
class DatasetFileKind:
    """A kind of file or folder at the top level of a dataset.

    Attributes:
        name: The name of the file or folder, which may contain the wildcard ``*``.
        check: How ``verify`` checks it.
        takedown: How a takedown removes rows from it.
    """

    name: str
    check: Callable[[Path, str, DatasetRecord], Iterable[Problem]] | Handling
    repack: Callable[[carry_over.DerivedDataset], None] | Handling
    """How it is carried into the new dataset that a repack or ``apply`` makes."""
    takedown: Callable[[erasure.DatasetErasure, str], None] | Handling
    reuse: Literal["inherited", "remade", "left"]
    """Whether ``build --reuse`` takes it over (``inherited``), makes its own (``remade``), or does neither (``left``)."""
    command: str = ""
    """The subcommand that makes it for a finished dataset, if there is one."""
    advice: str = ""
    """The text that precedes the suggested command in the error message about its loss."""
    required: str = ""
    """The glob pattern of its files if readers must notice their loss, and otherwise empty. The inventory lists these
    files.
    """
    columns: "Callable[[columns.SideTableCache], Iterable[columns.ColumnGroup]] | None" = None
    """Returns the columns that it adds to the table of samples."""
    affects: Literal["samples", "scope"] | None = None
    """Whether a change to it alters what is known about the samples (``samples``), or which samples are left out
    (``scope``). Either makes the HTML pages outdated.
    """
    by_block: bool = False
    """Whether it has a file for each block, which does not count until the ledger commits that block."""


DATASET_FILE_KINDS = (
    # The record `dataset.json`, the tars, the ledger, the added layers, and the intermediate results of curation.
    DatasetFileKind(RECORD_NAME, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", affects="samples"),
    DatasetFileKind(SHARD_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", by_block=True),
    DatasetFileKind(
        LEDGER_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", columns=columns.iter_time_columns, by_block=True
    ),
    DatasetFileKind(LAYERS_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "left", command="encode"),
    DatasetFileKind(ANALYSIS_FOLDER, WITH_BLOCKS, NOTHING, WITH_BLOCKS, "inherited"),
    DatasetFileKind(CARD_NAME, NOTHING, WITH_BLOCKS, WITH_BLOCKS, "remade", command="card"),
    DatasetFileKind(INVENTORY_NAME, checks.make_read_check(read_inventory), WITH_BLOCKS, WITH_BLOCKS, "remade"),
    # Which tracks are near-duplicates, and which may show the same person.
    DatasetFileKind(
        RELATIONS_NAME,
        check=checks.make_read_check(read_relations_table),
        repack=NOTHING,
        takedown=erasure.erase_relations,
        reuse="left",
        command=COPIES_REPAIR_COMMAND,
        required=RELATIONS_NAME,
        columns=columns.iter_relation_columns,
        affects="samples",
    ),
    DatasetFileKind(
        CAPTIONS_FOLDER,
        check=checks.check_captions,
        repack=WITH_BLOCKS,
        takedown=erasure.erase_rows,
        reuse="inherited",
        command=CAPTIONS_REPAIR,
        advice=CAPTIONS_ADVICE,
        required=f"{CAPTIONS_FOLDER}/part-*.parquet",
        columns=columns.iter_caption_columns,
        affects="samples",
        by_block=True,
    ),
    # The columns that plug-ins have computed, or that the user has imported.
    DatasetFileKind(
        MEASURES_FOLDER,
        check=checks.check_added_columns,
        repack=carry_over.carry_measures,
        takedown=erasure.erase_measures,
        reuse="left",
        command="measure",
        columns=columns.iter_measure_columns,
        affects="samples",
    ),
    DatasetFileKind(
        PEOPLE_NAME,
        check=checks.make_read_check(read_people),
        repack=carry_over.carry_people,
        takedown=erasure.erase_people,
        reuse="remade",
        command=PEOPLE_REPAIR_COMMAND,
        required=PEOPLE_NAME,
        columns=columns.iter_people_columns,
        affects="scope",
    ),
    # The near-duplicates, of which training gets only the best.
    DatasetFileKind(
        COPIES_NAME,
        check=checks.make_read_check(read_copies),
        repack=carry_over.carry_copies,
        takedown=erasure.erase_copies,
        reuse="remade",
        command=COPIES_REPAIR_COMMAND,
        required=COPIES_NAME,
        affects="scope",
    ),
    # What reviewers have decided. The column `left_out` is registered here, but also covers the people and the copies.
    DatasetFileKind(
        DECISIONS_NAME,
        check=checks.make_read_check(checks.read_decisions_strictly),
        repack=carry_over.carry_decisions,
        takedown=erasure.erase_decisions,
        reuse="inherited",
        required=DECISIONS_NAME,
        columns=columns.iter_left_out_columns,
        affects="scope",
    ),
    # The options from which a build makes captions and prompts.
    DatasetFileKind(
        PROMPTS_NAME,
        check=checks.make_read_check(read_prompts),
        repack=carry_over.carry_trigger,
        takedown=NOTHING,
        reuse="inherited",
        advice=PROMPTS_ADVICE,
        required=PROMPTS_NAME,
        affects="samples",
    ),
    # The table of single training images, and the folder with their files.
    DatasetFileKind(
        STILLS_NAME,
        check=checks.make_read_check(read_stills),
        repack=NOTHING,
        takedown=erasure.erase_stills,
        reuse="remade",
        advice=STILLS_ADVICE,
        required=STILLS_NAME,
    ),
    DatasetFileKind(STILLS_FOLDER, checks.check_still_images, NOTHING, WITH_BLOCKS, "remade"),
    # The records of takedowns, which keep the removed footage out.
    DatasetFileKind(
        RECEIPTS_FOLDER,
        check=checks.make_read_check(read_receipts),
        repack=carry_over.carry_receipts,
        takedown=WITH_BLOCKS,
        reuse="inherited",
        required=f"{RECEIPTS_FOLDER}/{RECEIPT_FILES}",
        affects="samples",
    ),
    # The fingerprints by which near-duplicates and people are found.
    DatasetFileKind(
        SIGNATURE_FOLDER, checks.check_tables, carry_over.carry_signatures, erasure.erase_rows, "remade", by_block=True
    ),
    DatasetFileKind(TELEMETRY_FOLDER, checks.check_tables, NOTHING, erasure.erase_telemetry, "remade", by_block=True),
    # A cache of the blocks' small tables.
    DatasetFileKind(CATALOGUE_FOLDER, WITH_BLOCKS, WITH_BLOCKS, erasure.erase_catalogue, "remade"),
    # The lengths of the manifest entries, from which curation was planned.
    DatasetFileKind(LENGTHS_NAME, checks.check_array, NOTHING, NOTHING, "remade"),
    # What a build last saw of each video or photo, to notice changed and moved files.
    DatasetFileKind(SOURCES_NAME, checks.make_read_check(read_sources), NOTHING, erasure.erase_sources, "remade"),
    # Where the exports, repacks and runs that were made from the dataset lie, so that a takedown finds them.
    DatasetFileKind(DERIVATIVES_FOLDER, checks.make_read_check(read_derivatives), NOTHING, NOTHING, "remade"),
    # The paths and options of the user's tables, from which messages give the command that applies one again.
    DatasetFileKind(TABLES_FOLDER, checks.make_read_check(read_table_uses), NOTHING, NOTHING, "inherited"),
    # Who was on which side of a train/validation split. It holds only hashes, so a takedown has nothing to erase.
    DatasetFileKind(SIDES_NAME, checks.make_read_check(read_split_sides), NOTHING, NOTHING, "inherited"),
    # These exist only while a command runs, or after it was killed. In order: the record of a run that adds videos, the
    # progress of replacing captions, files that are about to replace others, a small dataset for estimating a run's
    # cost, export clips that were extracted during curation, lock files, and the states of commands.
    DatasetFileKind(NEXT_RECORD_NAME, WITH_BLOCKS, NOTHING, WITH_BLOCKS, "left"),
    DatasetFileKind(PROGRESS_FOLDER, NOTHING, NOTHING, erasure.erase_rows, "left"),
    DatasetFileKind(NEXT_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    DatasetFileKind(TRIAL_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    DatasetFileKind(EARLY_CLIPS_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    DatasetFileKind("driver*.json", NOTHING, NOTHING, NOTHING, "left"),
    DatasetFileKind("*.unfinished", NOTHING, NOTHING, erasure.erase_job_message, "left"),
)
"""All kinds of files. The positional arguments are ``name``, ``check``, ``repack``, ``takedown`` and ``reuse``."""


def find_file_kind(name: str) -> DatasetFileKind | None:
    """Return the kind of the top-level file or folder ``name`` of a dataset, or None if it is not one of Faceloom's."""
    return next((kind for kind in DATASET_FILE_KINDS if fnmatchcase(name, kind.name)), None)
