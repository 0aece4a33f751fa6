"""Prints the `dependencies` of the pyproject.toml in the current directory, one in each line. It runs on the host."""

import sys
import tomllib


def main() -> None:
    try:
        with open("pyproject.toml", "rb") as file:
            document = tomllib.load(file)
    except (OSError, ValueError) as error:
        sys.exit(f"pyproject.toml: {error}")
    project = document.get("project", {})
    dependencies = project.get("dependencies", []) if isinstance(project, dict) else None
    if not isinstance(dependencies, list) or not all(isinstance(it, str) and it[:1].isalnum() for it in dependencies):
        sys.exit('pyproject.toml: `dependencies` in [project] must be a list such as ["python-dateutil>=2.9"]')
    if not dependencies and set(document.get("tool", {}).get("poetry", {}).get("dependencies", {})) - {"python"}:
        print("warning: pyproject.toml: [tool.poetry.dependencies] is not read; use [project]", file=sys.stderr)
    for dependency in dependencies:
        print(dependency)


main()
