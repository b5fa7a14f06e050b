"""Read captions and download details from the sidecar files next to a build's videos, and report unused files."""
