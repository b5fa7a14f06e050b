"""Audio analysis: speech detection, speaker attribution, lip sync, acoustic quality and transcription."""
