"""Check the inputs of a curation run before it starts: its footage, measures, models and output folder."""

import os
import tempfile
from collections import Counter
from contextlib import suppress
from itertools import islice
from pathlib import Path

from faceloom.curation.character.recognition import NETWORKS, PEOPLE_KEY
from faceloom.curation.config import CurationConfig, declarations
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.curation.planning.missing_models import describe_missing_curation_models
from faceloom.curation.rules.statistics import own_statistics
from faceloom.curation.rules.table import RULES, list_rules
from faceloom.errors import UserError
from faceloom.landmarks.mediapipe.mediapipe_graph import import_mediapipe
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.side_tables import captions, relations
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.video.playlists.names import is_composite
from faceloom.weights.models import user_path

_NUM_CHECKED_CLIPS = 20
"""How many entries at the start of a manifest are checked to see whether the footage is reachable at all."""
_MAX_ADDED_RULES = 64
"""The maximum number of rules from added measures. It is limited because the audit numbers all rules in an int8."""


def refuse_absent_footage(manifest: Manifest) -> None:
    """Raise :class:`UserError` if none of the files of the manifest's first few entries exists."""
    first_clips: list[Clip] = list(
        islice((clip for block in manifest.blocks(_NUM_CHECKED_CLIPS) for clip in block), _NUM_CHECKED_CLIPS)
    )
    if not any(_source_exists(clip.path) for clip in first_clips):
        raise UserError(
            f"none of the first {len(first_clips)} files in {manifest.path} exist on this machine, for example "
            f"{first_clips[0].path}; mount the footage, or create the manifest again with: faceloom ingest"
        )


def _source_exists(path: str) -> bool:
    """Return whether a source exists. For a composite source, such as a sequence of frames, its folder is checked."""
    source_path = location(path).parent if is_composite(path) else location(path)
    # Path.exists raises for a folder without permission, but os.path.exists does not. A remote storage that refuses
    # access should raise here, before any worker starts.
    return source_path.exists() if is_remote(source_path) else os.path.exists(source_path)  # noqa: PTH110


def refuse_name_clashes(config: CurationConfig) -> None:
    """Raise :class:`UserError` if the added measures repeat the name of a rule or column, or have too many rules."""
    rule_names = [rule.name for rule in list_rules(config)]
    column_names = [
        *LEDGER_SCHEMA.names,
        MADE_BY_COLUMN,
        *relations.COLUMNS,
        *captions.COLUMNS,
        *(statistic.name for statistic in own_statistics(config)),
        *(name for declaration in declarations(config) for name in declaration.text_column_meanings),
    ]
    for kind, names in (("rule", rule_names), ("column", column_names)):
        if duplicate_names := [name for name, count in Counter(names).items() if count > 1]:
            raise UserError(
                f"an added measure would create a second {kind} named {duplicate_names[0]}; rename the measure or its "
                f"{kind}"
            )
    if (num_added_rules := len(rule_names) - len(RULES)) > _MAX_ADDED_RULES:
        raise UserError(f"the added measures have {num_added_rules} limits; at most {_MAX_ADDED_RULES} are supported")


def check_models(
    config: CurationConfig, out: Path, old_record: DatasetRecord | None, *, is_shown: bool
) -> tuple[str, ...]:
    """Check that ``people.find`` can work if it is on, and that MediaPipe can be imported if it is the runtime.

    Returns:
        One message per missing user-supplied model. These are listed only if the plan is merely shown (``is_shown``),
        and not if the dataset ``out`` has blocks but no record.

    Raises:
        UserError: If a check fails. The recognition model's file is not required if missing models are listed.
    """
    # If `out` has blocks but no record, only the fingerprints show which run wrote them, so the models are required.
    missing_model_messages = (
        describe_missing_curation_models(config) if is_shown and (old_record or not list_committed_blocks(out)) else ()
    )
    check_people(config, needs_model=not missing_model_messages)
    if config.landmarks.runtime == "mediapipe":
        import_mediapipe()
    return missing_model_messages


def check_people(config: CurationConfig, *, needs_model: bool = True) -> None:
    """Raise :class:`UserError` if ``people.find``, which groups the faces by identity, is on but cannot work.

    With ``needs_model``, it needs the file of a user-supplied recognition model.
    """
    if not config.people.find:
        return
    if needs_model and (network := NETWORKS.get(config.people.model)):
        user_path(network.file, PEOPLE_KEY)


def prepare_output_folder(out: Path) -> None:
    """Create the output folder if necessary, and raise :class:`UserError` if it cannot be written to."""
    if out.exists() and not out.is_dir():
        raise UserError(f"--out {out} is a file; choose a folder")
    try:
        make_folder(out)
        if is_remote(out):
            probe_file = out / ".faceloom-write-probe"
            write_atomic(probe_file, b"")
            with suppress(PermissionError):  # The credentials may allow writing but not deleting.
                probe_file.unlink(missing_ok=True)  # Another command may be running the same check.
        else:
            # Use a file without a name, because others may be reading or copying the dataset, and so that a killed
            # process leaves nothing behind.
            tempfile.TemporaryFile(dir=out).close()
    except OSError as error:
        raise UserError(
            f"cannot write to --out {out}: {error.strerror}; choose another folder or fix its permissions"
        ) from None
