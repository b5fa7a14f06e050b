"""Turn source videos into a training dataset on a Ray cluster (SkyReels-A1 §5.1).

Each clip is filtered and ends up kept, rejected or failed. :mod:`faceloom.curation.preflight` plans a run, and
:mod:`faceloom.curation.run` carries it out.
"""

if __name__ == "curation":  # The package was imported by its former, top-level name.
    from faceloom._compat.names import answer

    # Make the modules of this package importable under that name too.
    __path__ = answer(__name__, __file__)
