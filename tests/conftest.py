"""Loads every module of tests/fixtures as a plugin."""

from pathlib import Path

import pytest

HERE = Path(__file__).parent

# Makes a failed `assert` show its values in helper modules too.
pytest.register_assert_rewrite(*(f"tests.{path.name}" for path in HERE.iterdir() if path.is_dir()))
pytest_plugins = [f"tests.fixtures.{path.stem}" for path in sorted(HERE.glob("fixtures/*.py"))]
