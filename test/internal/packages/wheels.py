"""Packs installed packages and their dependencies as wheels: wheels.py DIRECTORY NAME..."""

import re
import sys
import zipfile
from importlib import metadata
from pathlib import Path

# Some versions of Debian remove these dependencies from the metadata.
UNDECLARED = {"flask": ["click", "itsdangerous", "jinja2", "markupsafe", "werkzeug"]}


def pack(directory, name):
    package = metadata.distribution(name)
    # Those with a marker are for extras, other platforms or older interpreters.
    requirements = [each for each in package.requires or [] if ";" not in each] + UNDECLARED.get(name, [])
    modules = (package.read_text("top_level.txt") or name).split()
    stem = f"{name}-{package.version}"
    headers = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {package.version}"]
    headers += [f"Requires-Dist: {each}" for each in requirements]
    root = Path(package.locate_file(""))
    with zipfile.ZipFile(directory / f"{stem}-py3-none-any.whl", "w", strict_timestamps=False) as wheel:
        for module in modules:
            for path in (root / module).rglob("*"):
                if path.is_file() and path.suffix != ".pyc":
                    wheel.write(path, path.relative_to(root))
        wheel.writestr(f"{stem}.dist-info/METADATA", "\n".join(headers) + "\n")
        wheel.writestr(f"{stem}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{stem}.dist-info/entry_points.txt", package.read_text("entry_points.txt") or "")
        wheel.writestr(f"{stem}.dist-info/RECORD", "")
    for each in requirements:
        pack(directory, re.match(r"[\w-]+", each)[0].lower().replace("-", "_"))


for argument in sys.argv[2:]:
    pack(Path(sys.argv[1]), argument)
