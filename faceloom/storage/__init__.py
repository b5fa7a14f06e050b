"""Read and write files on a local disk or at a URL: paths, transfers, temporary files and safe overwriting."""
