"""What a heading, a cell or a caption says. It opens no file, so storage may use it too."""
