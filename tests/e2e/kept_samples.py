"""Read which samples a build has kept."""

from faceloom.curation.ledger import read_ledger


def kept(build):
    rows = read_ledger(build / "dataset").to_pylist()
    return sorted(row["clip_id"] for row in rows if row["outcome"] == "kept")
