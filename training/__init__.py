"""Encode datasets into latents, train the portrait model on them, and export checkpoints for other programs."""

if __name__ == "training":  # Keep ``import training`` working. It is the former name of ``faceloom.training``.
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
