"""Every kind of file in a dataset, and what each command does with it. A new kind needs only an entry in :data:`KINDS`."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Literal

from faceloom.shards._contents import carrying, checking, columns, erasing
from faceloom.shards._decisions.decisions import DECISIONS_NAME
from faceloom.shards._decisions.stills import STILLS_ADVICE, STILLS_FOLDER, STILLS_NAME, read_stills
from faceloom.shards._format.catalogue import CATALOGUE_FOLDER
from faceloom.shards._format.inventory import INVENTORY_NAME, read_inventory
from faceloom.shards._format.tar_check import Problem
from faceloom.shards._side_tables.analysis import ANALYSIS_FOLDER
from faceloom.shards._side_tables.captions import CAPTIONS_ADVICE, CAPTIONS_FOLDER, CAPTIONS_REPAIR, PROGRESS_FOLDER
from faceloom.shards._side_tables.derivatives import DERIVATIVES_FOLDER, read_derivatives
from faceloom.shards._side_tables.measures import MEASURES_FOLDER
from faceloom.shards._side_tables.people import PEOPLE_NAME, PEOPLE_REPAIR, read_people
from faceloom.shards._side_tables.prompts import PROMPTS_ADVICE, PROMPTS_NAME, read_prompts
from faceloom.shards._side_tables.receipts import RECEIPT_FILES, RECEIPTS_FOLDER, read_receipts
from faceloom.shards._side_tables.relations import RELATIONS_NAME, read_relations_table
from faceloom.shards._side_tables.sides import SIDES_NAME, read_sides
from faceloom.shards._side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards._side_tables.sources import SOURCES_NAME, read_sources
from faceloom.shards._side_tables.worse_copies import COPIES_NAME, COPIES_REPAIR, read_copies
from faceloom.shards.dataset import (
    _LENGTHS_NAME,
    _PRECUT_FOLDER,
    _TELEMETRY_FOLDER,
    LEDGER_FOLDER,
    NEXT_RECORD_NAME,
    RECORD_NAME,
    SHARD_FOLDER,
    TRIAL_FOLDER,
    DatasetRecord,
)
from faceloom.shards.layers import LAYERS_FOLDER
from faceloom.storage._replacing import NEXT_FOLDER

CARD_NAME = "README.md"
SHARDS_CARD_NAME = ".huggingface.yaml"


class Handling(Enum):
    """What a command does with a kind that has no function for it."""

    WITH_BLOCKS = auto()
    """The command's own work: these files share their checksums, and are checked or written together."""
    NOTHING = auto()


WITH_BLOCKS = Handling.WITH_BLOCKS
NOTHING = Handling.NOTHING


@dataclass(frozen=True)
class Kind:
    """A file or folder at the top of a dataset. ``name`` may have a ``*``."""

    name: str
    check: Callable[[Path, str, DatasetRecord], Iterable[Problem]] | Handling
    repack: Callable[[carrying.Derivation], None] | Handling
    """Also for ``apply``."""
    takedown: Callable[[erasing.Loss, str], None] | Handling
    reuse: Literal["inherited", "remade", "left"]
    """Whether ``build --reuse`` takes it over, makes its own, or does neither."""
    command: str = ""
    """The command that makes it for a finished dataset."""
    advice: str = ""
    """What the message about its loss says before the command."""
    required: str = ""
    """The pattern of its files, if readers must notice their loss. The inventory lists them."""
    columns: "Callable[[columns.Sources], Iterable[columns.Columns]] | None" = None
    """What it adds to the table of samples."""
    affects: Literal["samples", "scope"] | None = None
    """Whether a change alters what is known of the samples, or who is left out. Pages are outdated then."""
    by_block: bool = False
    """Whether it has a file for each block, which is void until the ledger commits that block."""


KINDS = (
    Kind(RECORD_NAME, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", affects="samples"),
    Kind(SHARD_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", by_block=True),
    Kind(LEDGER_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "remade", by_block=True),
    Kind(LAYERS_FOLDER, WITH_BLOCKS, WITH_BLOCKS, WITH_BLOCKS, "left", command="encode"),
    Kind(ANALYSIS_FOLDER, WITH_BLOCKS, NOTHING, WITH_BLOCKS, "inherited"),
    Kind(CARD_NAME, NOTHING, WITH_BLOCKS, WITH_BLOCKS, "remade", command="card"),
    Kind(INVENTORY_NAME, checking.by_reading(read_inventory), WITH_BLOCKS, WITH_BLOCKS, "remade"),
    Kind(
        RELATIONS_NAME,
        check=checking.by_reading(read_relations_table),
        repack=NOTHING,
        takedown=erasing.erase_relations,
        reuse="left",
        command=COPIES_REPAIR,
        required=RELATIONS_NAME,
        columns=columns.relation_columns,
        affects="samples",
    ),
    Kind(
        CAPTIONS_FOLDER,
        check=checking.check_captions,
        repack=WITH_BLOCKS,
        takedown=erasing.erase_rows,
        reuse="inherited",
        command=CAPTIONS_REPAIR,
        advice=CAPTIONS_ADVICE,
        required=f"{CAPTIONS_FOLDER}/part-*.parquet",
        columns=columns.caption_columns,
        affects="samples",
        by_block=True,
    ),
    Kind(
        MEASURES_FOLDER,
        check=checking.check_added_columns,
        repack=carrying.carry_measures,
        takedown=erasing.erase_measures,
        reuse="left",
        command="measure",
        columns=columns.measure_columns,
        affects="samples",
    ),
    Kind(
        PEOPLE_NAME,
        check=checking.by_reading(read_people),
        repack=carrying.carry_people,
        takedown=erasing.erase_people,
        reuse="remade",
        command=PEOPLE_REPAIR,
        required=PEOPLE_NAME,
        columns=columns.people_columns,
        affects="scope",
    ),
    Kind(
        COPIES_NAME,
        check=checking.by_reading(read_copies),
        repack=carrying.carry_copies,
        takedown=erasing.erase_copies,
        reuse="remade",
        command=COPIES_REPAIR,
        required=COPIES_NAME,
        affects="scope",
    ),
    Kind(
        DECISIONS_NAME,
        check=checking.by_reading(checking.read_whole_decisions),
        repack=carrying.carry_decisions,
        takedown=erasing.erase_decisions,
        reuse="inherited",
        required=DECISIONS_NAME,
        columns=columns.left_out_columns,
        affects="scope",
    ),
    Kind(
        PROMPTS_NAME,
        check=checking.by_reading(read_prompts),
        repack=carrying.carry_trigger,
        takedown=NOTHING,
        reuse="inherited",
        advice=PROMPTS_ADVICE,
        required=PROMPTS_NAME,
        affects="samples",
    ),
    Kind(
        STILLS_NAME,
        check=checking.by_reading(read_stills),
        repack=NOTHING,
        takedown=erasing.erase_stills,
        reuse="remade",
        advice=STILLS_ADVICE,
        required=STILLS_NAME,
    ),
    Kind(STILLS_FOLDER, checking.check_pictures, NOTHING, WITH_BLOCKS, "remade"),
    Kind(
        RECEIPTS_FOLDER,
        check=checking.by_reading(read_receipts),
        repack=carrying.carry_receipts,
        takedown=WITH_BLOCKS,
        reuse="inherited",
        required=f"{RECEIPTS_FOLDER}/{RECEIPT_FILES}",
        affects="samples",
    ),
    Kind(
        SIGNATURE_FOLDER, checking.check_tables, carrying.carry_signatures, erasing.erase_rows, "remade", by_block=True
    ),
    Kind(_TELEMETRY_FOLDER, checking.check_tables, NOTHING, erasing.erase_telemetry, "remade", by_block=True),
    Kind(CATALOGUE_FOLDER, WITH_BLOCKS, WITH_BLOCKS, erasing.erase_catalogue, "remade"),
    Kind(_LENGTHS_NAME, checking.check_array, NOTHING, NOTHING, "remade"),
    Kind(SOURCES_NAME, checking.by_reading(read_sources), NOTHING, erasing.erase_sources, "remade"),
    Kind(DERIVATIVES_FOLDER, checking.by_reading(read_derivatives), NOTHING, NOTHING, "remade"),
    Kind(SIDES_NAME, checking.by_reading(read_sides), NOTHING, NOTHING, "inherited"),
    # These exist only while a command runs, or after it was killed.
    Kind(NEXT_RECORD_NAME, WITH_BLOCKS, NOTHING, WITH_BLOCKS, "left"),
    Kind(PROGRESS_FOLDER, NOTHING, NOTHING, erasing.erase_rows, "left"),
    Kind(NEXT_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    Kind(TRIAL_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    Kind(_PRECUT_FOLDER, NOTHING, NOTHING, WITH_BLOCKS, "left"),
    Kind("driver*.json", NOTHING, NOTHING, NOTHING, "left"),
    Kind("*.unfinished", NOTHING, NOTHING, erasing.erase_message, "left"),
)


def find_kind(name: str) -> Kind | None:
    """The kind of a file or folder at the top of a dataset; None if it is not Faceloom's."""
    return next((kind for kind in KINDS if fnmatchcase(name, kind.name)), None)
