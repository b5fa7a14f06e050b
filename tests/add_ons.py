"""The parts of the source that the paper's system does without."""

PACKAGES = ("features", "exports", "captioning", "stills", "takedown", "review")
COMMAND_MODULES = ("add", "measure", "export_clips", "captions", "takedown", "review")
"""The modules of ``faceloom/cli/`` that hold the commands of those packages."""
