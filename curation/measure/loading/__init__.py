"""Find, record and load the measures (plug-ins that score windows of a video) that a user adds to a run."""
