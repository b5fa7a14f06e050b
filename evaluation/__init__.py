"""Metrics for animated portraits, both as SkyReels-A1's paper (§5) describes them and as its scripts compute them."""

if __name__ == "evaluation":  # The package was imported by its former top-level name.
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
