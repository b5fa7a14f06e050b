"""The small dataset of the tests of shards, in place of the ledger of curation's."""

from tests.shards.conftest import dataset  # noqa: F401
