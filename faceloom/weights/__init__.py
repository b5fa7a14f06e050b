"""Find, download and verify model weights."""
