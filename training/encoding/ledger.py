"""Re-export the functions for the *ledger* of a layer of latents, which is the table of its samples' outcomes.

A *layer* is a group of fields that is added to a dataset. All layers share this ledger format.
"""

from faceloom.shards._deriving.layer_ledger import SCHEMA, fragment_run, read_outcomes, write_fragment

__all__ = ["SCHEMA", "fragment_run", "read_outcomes", "write_fragment"]
