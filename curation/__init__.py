"""Turns source videos into a dataset of decided clips (SkyReels-A1 §5.1), on Ray."""

if __name__ == "curation":  # imported by its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
