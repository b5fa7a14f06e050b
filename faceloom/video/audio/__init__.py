"""Read the audio of a source video."""
