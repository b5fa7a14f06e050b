"""Carry out takedowns, which remove footage or a person from datasets and keep them out of later runs.

Start with ``plan.py``, which works out what has to be removed (``search/``), and ``takedown.py``, which removes it
(``erasure/``). ``findings.py`` defines the request and the result of the search, and ``derivatives/`` extends a
takedown to the exports, datasets and training runs that were made from the datasets.

Terms for a dataset:

- A *source* is a video or photo, named ``DATASET/KEY``. An *entry* of the manifest is a video or a segment of one.
- The *ledger* has one row per entry, and one per further sample of an entry. ``clip_id`` is the id of the entry or
  sample, and ``of_clip`` names a further sample's entry. A *replaced* row no longer counts, because its entry was
  processed again (a *revision*) or left the manifest.
- A *block* is a group of entries that are committed together, and the column ``part`` is its number. Each block has one
  *fragment* of the ledger. The *catalogue* caches the blocks' small tables, and the *record* is ``dataset.json``.
- A *face track* is one face tracked through one shot, and the column ``lane`` is its number within the shot. A *track*
  is a face track that has samples, and has the id of the first. A *stretch* is a time span of a face track with one
  outcome.
- The *analysis* holds the shots, faces and landmarks that curation has stored. A *layer* is a group of sample fields
  with its own tars, such as latents. A *still* is a single image of a person for training.
- A *rebuild* is a build that reuses another, a *repack* is a dataset made of another's samples, and a *copy* is the
  same footage in another file.

Terms for a takedown:

- It leaves a *receipt* in each dataset (``shards/side_tables/receipts.py``). The receipt's *keys* are hashes of what
  was removed, by which later builds keep the footage out (they *bar* it). Each key has a *kind*, such as ``source``,
  ``track`` or ``lane``, which ``key_of`` in that module explains.
- A *closed* source keeps its remaining samples but gives no new ones, because nothing would recognise the removed face
  in them.
- A *doubtful* track stays, but may show the removed person or have their voice. A *gap* is footage that could not be
  searched for the person.
- A dataset's *survey* says which of its files can be trusted without reading them (``survey.py``).
"""
