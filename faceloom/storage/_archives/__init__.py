"""Archives as read-only folders. The path of a member is ``ARCHIVE!/name``, where ARCHIVE is a local path or a URL."""
