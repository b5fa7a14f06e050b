"""Detect interlacing artefacts (combing) and telecine from the pixels of a video, and remove them."""
