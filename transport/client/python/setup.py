"""Gives each state of the source its own version, since pip keeps an installed package whose version is unchanged."""

import hashlib
import tempfile
from pathlib import Path

from setuptools import setup


def source_digest() -> str:
    """A digest of the files also works without git, as in a source archive."""
    digest = hashlib.sha256()
    for path in [Path("pyproject.toml"), *sorted(Path("tokenring").rglob("*.py"))]:
        digest.update(path.as_posix().encode() + b"\0" + path.read_bytes())
    return digest.hexdigest()[:12]


VERSION = f"0.7.0.dev0+{source_digest()}"  # `make clients` sets that of the release

# In a clone, the default directory would keep files of the commit that was installed before.
with tempfile.TemporaryDirectory() as scratch:
    setup(version=VERSION, options={"build": {"build_base": scratch}})
