"""The soak and the autoscaling test, which only `tests/run --long` runs."""
