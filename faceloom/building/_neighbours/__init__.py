"""What lies beside the videos of a build: captions, the details of downloads, and files that are not used."""
