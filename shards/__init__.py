"""WebDataset shards whose every byte can be verified: schema, writer, index, verification, and reading them into batches."""

if __name__ == "shards":  # imported by its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
