"""Make the prompts of a build: captions from measurements or from ``--caption``, plus a trigger word.

Start with ``fallback.py``, which makes the captions that need no model. The *captioner* is the vision-language model of
``--captioner``, whose answers replace those placeholders (``faceloom/captioning/captioner.py``). The *trigger word*
stands for the trained person in every prompt. These options are stored in ``prompts.json`` by
``shards/side_tables/prompts.py``.

A caption describes the *clip*, the MP4 that an export will extract for a sample. Its crop and length may differ from the
sample's (``view.py``). If it is longer, its landmarks come from the *analysis*, the face tracks that curation stored
for the whole video.

In a sample's ``meta.json``, ``pts_s`` has the time of each frame in the source video, and ``n_valid`` is the number of
frames before the padding.
"""
