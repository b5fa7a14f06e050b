"""What the audio holds: speech, voices, sync and words."""
