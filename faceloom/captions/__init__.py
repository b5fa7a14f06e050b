"""Create captions, the texts that describe what the samples of a dataset show.

Start with ``thread_runner.py`` for ``faceloom captions``, or ``model_runner.py`` for a model that runs on workers.
``selection.py`` decides which samples need a caption, and ``prompts/`` makes the captions of a build. The stored table
is in ``shards/side_tables/captions.py``, and the build's step in ``faceloom/builder/steps/captions.py``.

Captions are stored per *block*, a numbered group of manifest entries whose results are written together. A sample's id
is its ``clip_id``, and its *labels* are the user's own columns in the manifest, which may include a caption.

A *source* gives captions: a model, a user's table, or sentences that are generated from measurements. Each stored
caption records the name of its source, which is that of a model, ``table``, ``measured``, ``label``, or ``file`` for a
text file beside the video. Names that start with ``build:`` mark captions that ``faceloom build`` made and may replace.
Of these, the measured sentences and the text of ``--caption`` are *placeholders*.

A *workload* supplies the samples of each block that need a caption, and stores the answers. A *refusal* is an answer in
which a model declines to describe a sample.
"""
