"""Read users' tables and public datasets, and keep a dataset in step with them.

Start with ``manifest_builder.py``, which turns a dataset's folder into a manifest (``curation/manifest/clips.py``).
``corpora/`` has an adapter for each dataset, ``lists/`` reads lists of videos, and ``sidecars/`` reads the files beside
the videos. ``changes/`` finds changed sources, ``corrections/`` amends labels, and ``joins/`` matches a table's rows to
a dataset. ``names.py`` has the rules for naming a video. What a build last saw of its sources is stored by
``shards/side_tables/sources.py``. The build's steps are in ``faceloom/builder/sources/`` and
``faceloom/builder/steps/sidecars.py``.

A *manifest entry* (the class ``Clip``) is a video, or a *segment* of one. A *source* is one video or photo. Its *name*
is its corpus (the column ``dataset``) and its ``source_key``. An entry's *labels* are its licence, the name of its
person, and the user's further columns. An *adapter* is the function that lists one kind of dataset. It yields manifest
entries, and *report entries* for everything else: an item that is left out, a count of ignored files, or a notice. The
*listing cache* holds the folder listings and the listing settings that one command shares.

A dataset's *ledger* has a row with the outcome of each manifest entry, and one for each further sample, whose
``of_clip`` names the entry. It is stored in *blocks*, and the column ``part`` has the block's number. A *revision*
curates entries again, and replaces their rows. A *takedown* removes footage for good, and its *receipt* keeps that
footage out.
"""
