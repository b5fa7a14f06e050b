"""Where the time of the footage went: one account for ``status``, SQL, the audit page and the end of a build."""
