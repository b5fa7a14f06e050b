"""Process one video in a worker: fetch its source, find reusable results, analyse it, select windows and extract samples.

A *video* is one manifest entry here, which is a :class:`Clip`: a time span of a source file.

Start with ``clip.py``, which has the main path. ``fetch.py`` makes the source available, and ``reuse.py`` finds the
results of an earlier build. ``restarts.py`` repeats the analysis after damage or interlacing, ``span_skipper.py``
leaves out footage without a usable face, and ``samples.py`` extracts the chosen windows.

The modules of this package share these terms:

- A *face worker* is the process that analyses a video and extracts its samples.
- A file's *probe* holds its properties, such as frame sizes and timestamps. Its *checksum* is the text ``size:crc32c``.
- Unless a module says otherwise, a *segment* is not a manifest entry here, but a :class:`SourceSegment`: a run of an
  entry's frames with one frame size and no damage.
- The *store* caches a video's analysis between builds. Selection can be repeated from it alone, without the footage.
- A *rule* is a filter on statistics, and a *measure* is a plug-in that computes statistics of a window.
- A *draft* is a sample that has been cropped and encoded, but has no optical flow or face tokens yet.
- A reviewer's *trim* is a decision, made by hand, that some time span of one face is to be a sample even if it fails a
  rule. ``trim.places[0].span_s`` is that span. To *extract* a window is to crop and encode it.
- A *revision* is a video that was processed again, and has a new id.
"""
