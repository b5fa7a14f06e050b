"""Information about the local machine: its hardware, installation, folders and terminal."""
