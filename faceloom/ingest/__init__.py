"""Read users' tables and public datasets, and keep a dataset in step with them.

Start with ``manifest_builder.py``, which turns a dataset's folder into a *manifest*, the list of clips to curate
(``curation/manifest/clips.py``). ``corpora/`` has an adapter for each dataset, ``lists/`` reads tables of clips, and
``sidecars/`` reads the files beside the videos. ``changes/`` finds changed sources, ``corrections/`` amends labels, and
``joins/`` matches a table's rows to a dataset. ``names.py`` has the rules for naming a video.

What a build last saw of its sources is stored by ``shards/side_tables/sources.py``. The build's steps are in
``faceloom/builder/sources/`` and ``faceloom/builder/steps/sidecars.py``.
"""
