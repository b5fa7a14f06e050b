"""The first stage: from a clip's frames to its shots, people and landmarks."""
