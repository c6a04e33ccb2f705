"""Lab nodes run each command as ``python -m MODULE``, which silently does nothing without a main guard."""

import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def test_every_command_runs_as_a_module():
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    modules = [ROOT / "src" / target.partition(":")[0].replace(".", "/") for target in scripts.values()]
    files = [path / "__main__.py" if path.is_dir() else path.with_suffix(".py") for path in modules]
    assert [file.name for file in files if 'if __name__ == "__main__":' not in file.read_text()] == []
