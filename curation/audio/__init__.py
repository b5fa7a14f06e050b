"""Audio analysis: speech detection, speaker attribution, lip sync, acoustic quality and transcription.

The measures in ``curation/measure/`` call these modules, and ``faceloom/video/audio/`` decodes the audio.
"""
