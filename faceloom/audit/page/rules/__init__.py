"""The cards on the audit page of a build that show, for each rule (filter), a chart, example frames and a setting to try."""
