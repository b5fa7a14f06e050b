"""Read a user's table of clips: decide what each column means, which time span a row gives, and where its video is.

The project calls such a table a *list*. :mod:`faceloom.ingest.corpora.clip_list` combines these modules.
"""
