"""Measures how good an animated portrait is: as SkyReels-A1's paper (§5) describes it, and as its scripts compute it."""

if __name__ == "evaluation":  # its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
