"""Read the audio of a source video.

``sound.py`` decodes a track, and ``mixing.py`` mixes its channels. ``voice_reader.py`` reads the file, track and
channel that a ``VoiceSource`` names. ``audio_file.py`` pairs a video with a separate audio file.
"""
