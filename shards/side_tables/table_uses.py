"""Remember how a user's tables were applied to a dataset, so that messages can give the command that does it again.

A table reaches only the ledger rows that the dataset has at the time. ``tables/`` has a small JSON file for each table
that was passed to ``faceloom measure`` or ``faceloom captions``. It holds the table's path and options but none of its
rows, so a takedown has nothing to erase there. No sample or column depends on these files.
"""

import hashlib
import os
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Literal

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.shards.format.record import SealedRecord
from faceloom.storage.whole_files import file_names, make_folder, read_bytes

TABLES_FOLDER = "tables"


class TableUse(SealedRecord):
    """The latest application of one table to a dataset.

    Attributes:
        command: The subcommand to which the table was passed.
        path: The absolute path of the table.
        blocks: The number of blocks for which the table needs no further run. Videos that are added or processed again
            go into later blocks.
        name: For ``measure``, the name under which the columns are stored.
        options: The other words of the command line.
    """

    command: Literal["measure", "captions"]
    path: str
    blocks: int
    name: str = ""
    options: tuple[str, ...] = ()

    @property
    def file_name(self) -> str:
        """The name of the file in ``tables/``. It is the same for each use of one name, or of one table of captions."""
        return f"{self.command}-{hashlib.sha256(os.fsencode(self.name or self.path)).hexdigest()[:16]}.json"

    def format_command(self, root: Path) -> str:
        """Return the shell command that applies the table to the dataset ``root`` again."""
        name_option = ("--name", self.name) if self.name else ()
        return format_command(self.command, root, "--table", self.path, *name_option, *self.options)

    def save(self, root: Path) -> None:
        """Store this record in the dataset ``root``. Nothing is stored if the path is not valid Unicode."""
        make_folder((root / TABLES_FOLDER).absolute())
        with suppress(UnicodeError):
            self.write(root / TABLES_FOLDER / self.file_name)


def read_table_uses(root: Path) -> list[TableUse]:
    """Return the records of the dataset ``root``, those with the fewest blocks first.

    Raises:
        UserError: If a file is damaged.
    """
    folder = root / TABLES_FOLDER
    paths = [folder / name for name in sorted(file_names(folder)) if fnmatchcase(name, "[!.]*.json")]
    uses = [TableUse.from_bytes(read_bytes(path), path, "delete it; the samples do not need it") for path in paths]
    return sorted(uses, key=lambda use: use.blocks)


def find_table_use(root: Path, name: str) -> TableUse:
    """Return how the table ``measures/<name>`` was joined.

    If that was not recorded, the path is ``FILE``, and unknown rows count as skipped.
    """
    use = TableUse(command="measure", path="FILE", blocks=0, name=name, options=("--skip-unknown",))
    with suppress(UserError, OSError):  # `verify` reports damage.
        use = next((stored for stored in read_table_uses(root) if stored.name == name), use)
    return use


def format_join_command(root: Path, name: str) -> str:
    """Return the command that joins the table ``measures/<name>`` again."""
    return f"{find_table_use(root, name).format_command(root)} --replace"
