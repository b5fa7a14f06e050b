"""Detect interlacing artefacts (combing) and telecine from the pixels of a video, and remove them.

``detection.py`` chooses a repair for each frame, and ``repair.py`` applies it. An interlaced frame holds two *fields*,
its even and its odd lines, which were captured at different moments. Moving edges then look like a *comb*. *Telecine*
spreads four film frames over five video frames, in a repeating pattern called the *cadence*.
"""
