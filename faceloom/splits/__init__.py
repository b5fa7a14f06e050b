"""Split a dataset into people for training and people who are held out for validation.

Start with ``split.py``. The stored table is in ``shards/side_tables/sides.py``. A split is made by a repack
(``faceloom/managing/repack.py``), a training run (``training/runs/split.py``) or an export
(``faceloom/exports/split.py``).

- Each sample gets a *side*: training, held-out or neither.
- A *repack* copies samples into a new dataset. If it splits them, it makes two, its *halves*.
- A *track* is one face, tracked through one shot, that has samples. Its *source* is its video, and its *copies* are the
  tracks with near-duplicate footage.
- A *group* is a set of samples that must be on the same side, usually one person's. *Lookalikes* are groups that may be
  the same person.
"""
