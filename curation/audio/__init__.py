"""Audio analysis: speech detection, speaker attribution, lip sync, acoustic quality and transcription.

The measures in ``curation/measure/`` call these modules, and ``faceloom/video/audio/`` decodes the audio.

``speech.py`` detects speech, ``voice_choice.py`` chooses a video's audio, and ``voice_search.py`` applies that to a shot.
``sync_network.py``, ``lip_sync.py`` and ``syncnet.py`` compare lips with audio, and ``recording_sync.py`` decides a video's
offset between them. ``turns.py`` finds who speaks when, and ``stored_turns.py`` is the stored form of the turns, from which
``clip_speech.py`` derives a clip's role and masks. ``transcriber.py`` runs Whisper. ``acoustics.py`` and ``music.py`` rate
the recording.
"""
