"""Run distributed work on Ray: the engine, its worker pools, the lock on the output, progress reports and logs."""
