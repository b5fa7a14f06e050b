"""Give the samples of a build their captions, the texts that describe what they show, without a model.

Start with ``prompts/``, which makes the captions of a build. ``measured.py`` and ``claims.py`` find what can be said
about a face, and ``samples.py`` reads the samples. The stored table is in ``shards/side_tables/captions.py``, and the
build's step in ``faceloom/builder/steps/captions.py``. Captioning by a model, and the command ``faceloom captions``, are
in the add-on ``faceloom/captioning/``.

Captions are stored per *block*, a numbered group of manifest entries whose results are written together. A sample's id
is its ``clip_id``, and its *labels* are the user's own columns in the manifest, which may include a caption.

A *source* gives captions: a model, a user's table, or sentences that are generated from measurements. Each stored
caption records the name of its source, which is that of a model, ``table``, ``measured``, ``label``, or ``file`` for a
text file beside the video. Names that start with ``build:`` mark captions that ``faceloom build`` made and may replace.
Of these, the measured sentences and the text of ``--caption`` are *placeholders*.
"""
