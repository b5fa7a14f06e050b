"""The ledger of a layer of latents is that of any layer."""

from faceloom.shards._deriving.layer_ledger import SCHEMA, fragment_run, read_outcomes, write_fragment

__all__ = ["SCHEMA", "fragment_run", "read_outcomes", "write_fragment"]
