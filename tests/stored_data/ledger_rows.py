"""Read the ledger of a stored build."""

from faceloom.curation.ledger import read_ledger


def rows(dataset):
    return {row["source_key"]: row for row in read_ledger(dataset).to_pylist()}
