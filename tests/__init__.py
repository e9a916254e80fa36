"""Tests of real processes. See README.md."""
