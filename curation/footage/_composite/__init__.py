"""Sources that are made of several files: HLS playlists, and folders of numbered frames."""
