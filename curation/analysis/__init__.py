"""The first phase of curation: find the shots of a video, the people in each shot, and their face landmarks.

Start with ``segment_analyser.py``, which lists the steps. ``segment_reader.py`` provides whatever needs pixels, and
``face_tracks.py`` has the result. ``store/`` has the *store*, which caches the results between builds.

The analysis can also be replayed *without the footage*, from the store alone, for example to predict what other
settings would select. No frame is decoded then, and a result that is not stored raises :class:`NotAnalysed`.

The modules of this package share these terms:

- A *video* is one manifest entry, which is a :class:`Clip`: a time span of a source file.
- A *segment* is not a manifest entry here, but a :class:`SourceSegment`: a run of an entry's frames with one frame size
  and no damage. Its *sampling* lists the *sampled frames*, on which faces are tracked.
- Times *on the file's clock* are presentation times, as in ``Probe.pts_s``, and need not start at 0.
- The *census* is face detection on some of the sampled frames, by default two per second. It precedes the tracking, so
  that unusable footage is rejected early. Its *cast* separates the main face from all others.
- A *character* is a person whose face is large enough to count, and a *crowd* is more than ``character.max_people`` of
  them in two consecutive census frames.
- A *bystander* is a face on a poster or in a mirror, and a *silhouette* is the box around another person's body. An
  *onlooker* is a person who is tracked only to tell who speaks.
- A *panel* is one rectangle of a split screen, and a *seam* is the border between two. An *inset* is a
  picture-in-picture.
- *Overlays* are captions, logos and the like. They are *sure*, or *doubtful* if they may be objects in the scene.
- A *rule* is a filter that compares statistics with a threshold. A face track is *ended* once it has failed one, and
  *hopeless* if the census alone shows that none of its windows can pass.
- A *look* is face detection on one frame. A segment is *skipped* if a few looks show no face that is nearly large
  enough.
"""
