"""Read several datasets as one *mix*, as returned by ``faceloom.open([a, b])``."""
