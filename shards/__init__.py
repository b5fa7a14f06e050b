"""The dataset format: WebDataset tars ("shards") in which every byte can be verified.

This package defines the fields of a sample, writes and indexes the tars, verifies them, and reads them into batches.
"""

if __name__ == "shards":  # imported by its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
