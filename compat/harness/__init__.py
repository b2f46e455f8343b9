"""The clusters, API clients and wait loops of tests and benchmarks. Their scripts put `compat` into PYTHONPATH."""
