"""Check an export for ``faceloom verify``.

Only a packed export carries its own checksums. The others need ``export-clips --check``.
"""

from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.exports.storage import get_trainer_path
from faceloom.exports.tars.check import check_shards
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.tar_check import Problem
from faceloom.storage.urls import is_remote


def verify_export(out: Path) -> tuple[list[Problem], str | None]:
    """Return the problems of an export, with paths relative to it, and a message if its clips could not be checked."""
    try:
        record = read_record(out)
    except UserError as error:
        return [Problem(EXPORT_RECORD_NAME, None, str(error))], None
    if not record.complete:
        return [], f"{out} was not checked, because it is unfinished; rerun the command that created it"
    if not record.target.packed:
        instruction, folder = ("download it, and run", get_trainer_path(out)) if is_remote(out) else ("run", out)
        command = f"faceloom export-clips {quote_path(folder)} --for {record.trainer} --check"
        return [], f"{out} was not checked; to find missing and damaged clips, {instruction}: {command}"
    try:
        faults = [(row.name, fault) for row in check_shards(out) for fault in row.faults]
    except UserError as error:
        return [Problem(".", None, str(error))], None
    return [Problem(name, None, f"{fault.what}; {fault.remedy}") for name, fault in faults], None
