"""Read composite sources, which are videos made of several files: HLS playlists, and folders of numbered frames."""
