"""The implementation of :func:`faceloom.open`, which gives trainers and auditors access to a dataset from Python.

Start with ``api.py`` and ``dataset.py``. ``mix/`` reads several datasets as one.

A *build* is the output folder of ``faceloom build``, which contains a dataset. An *export* holds clips that were extracted
from a dataset for another trainer. A *scope* selects samples by their review status (see :class:`Dataset`), and the
other samples are *left out*. The *shape* of a sample is its ``(frames, height, width)``. A sample's id is its
``clip_id``.

A dataset is stored in *blocks*, and the column ``part`` has a block's number. Each block has one tar per *layer* (group
of fields). Curation writes the *base* layer, and ``faceloom add`` can add others. The *ledger* is the table of outcomes
and statistics, with one *fragment* per block. The *record*, ``dataset.json``, lists the tars with their checksums, so
its own checksum changes when the dataset grows or has a takedown. A *takedown* removes samples for good, possibly while
they are being read, and a *receipt* records it.

A *pass* is one iteration over a sampler or a stream. The resumable loader instead follows a *plan*, a pure function
from each position of an endless sequence to a sample.
"""
