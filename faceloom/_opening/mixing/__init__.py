"""``faceloom.open([a, b])``: several datasets, read as one."""
