"""Write, read and check the *side tables*: the files that a dataset keeps beside its tars and its ledger.

The *ledger* is the table of per-clip results. Side tables hold, for example, the stored analysis, captions, people,
near-duplicates, added columns and the records of takedowns.
"""
