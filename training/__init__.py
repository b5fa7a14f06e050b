"""Encodes datasets into latents, trains the portrait model on them, and exports checkpoints for other programs."""

if __name__ == "training":  # its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
