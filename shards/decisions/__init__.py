"""Store the decisions of human reviewers, and work out which samples and still images count as a result.

Start with ``decisions.py``, which defines the stored decisions, and ``verdicts.py``, which applies them to samples.
``left_out.py`` combines the result with the other reasons not to train on a sample.

Terms of this package:

- A *place* (:class:`FaceSpan`) is a time span of one face in a source. A decision names its subject by places, and is
  *active* unless it has been undone. The scope of a decision about one sample is stored as ``clip``.
- A *trim* is a decision that turns a chosen time span into a sample. A sample's *origin* is its span before any trim.
- A replaced row is *retrimmed* if it was replaced only for a trim, so that its footage is unchanged, and *outdated* if its
  source may show something else now. It is *restored* if its video was overwritten, but it counts again at the user's
  request.
"""
