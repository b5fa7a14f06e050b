"""Read and write video files for curation, animation and evaluation.

Start with ``probe.py`` and ``frame_reader.py``; ``shared_reader.py`` shares decoded frames between steps. ``files/``
reads what a file states about itself, ``audio/`` decodes its audio, ``damage/`` finds its damaged spans,
``interlacing/`` deinterlaces it, and ``playlists/`` assembles videos that consist of several files.

``mp4.py`` writes videos, and ``photo_file.py`` reads photos. These terms are used throughout the package:

- A *probe* holds the properties and frame times of a file. Frames are identified by their index in ``Probe.pts_s``.
- A *tick* is a timestamp in the stream's time base. In MPEG streams and playlists, it is 1/90,000 s.
- A *broadcast* is an MPEG transport or program stream, as on TV and DVDs.
- A file is *joined* if it consists of several *recordings* that were concatenated byte by byte. Each has its own clock
  or headers, so such a file is read from its start.
- A file is *timed* if it states presentation times. Otherwise, its frames can only be identified by counting them from
  the start.
- To *salvage* a file is to read past its damaged parts instead of raising an error.
- *Combing* means interlacing artefacts, and to *decomb* is to remove them.
- *Sampled* frames are those that were picked for analysis. To *watch* frames is to inspect every frame of a span, and
  not only the sampled ones.
"""
