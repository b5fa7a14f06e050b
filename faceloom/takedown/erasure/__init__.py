"""Remove what a takedown has found from a dataset's tars, layers and tables, and from the files beside it.

Start with ``removal.py``, which stages the changed files and puts them in place. It uses ``blocks.py`` for the tars and
the ledger, ``analysis.py`` for the stored analysis, and ``face_tracks.py`` for the tables of face tracks.
``decisions.py`` and ``sorted_people.py`` rewrite the reviewers' decisions, and ``build_files.py`` cleans what a build
wrote beside its dataset.

A reviewer's decision names *places*, which are time spans of one face in a source video. If an entry's own ledger row
is removed while other samples of it stay, the first of these becomes its *successor*, and the entry is known by the
successor's id from then on.
"""
