"""Tell whether datasets have changed since they were last compared, without reading their files."""

from collections.abc import Sequence
from pathlib import Path

from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.inventory import INVENTORY_NAME
from faceloom.shards.side_tables.relations import RELATIONS_NAME
from faceloom.storage.versions import get_etag, read_change_stamps


def read_input_stamps(roots: Sequence[Path]) -> dict[Path, object] | None:
    """Return the change stamps of the files that determine which samples these complete datasets serve.

    While the result is unchanged, so are their ledgers, what they leave out, and the copies among them.

    This costs one listing per remote dataset. The result is None if a storage cannot be listed, or has no ETags.
    """
    # The inventory lists the receipts, of which a dataset may gain one without losing a sample.
    names = [RECORD_NAME, RELATIONS_NAME, INVENTORY_NAME]
    names += [kind.name for kind in DATASET_FILE_KINDS if kind.affects == "scope"]
    try:
        stamps = read_change_stamps(root / name for root in roots for name in names)
    except OSError:
        return None
    record_stamps = (stamps.get(root / RECORD_NAME) for root in roots)
    return stamps if all(get_etag(stamp) if isinstance(stamp, dict) else stamp for stamp in record_stamps) else None
