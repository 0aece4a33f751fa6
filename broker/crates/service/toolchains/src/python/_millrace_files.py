"""Files in the memory of a component, which has no file system.

A component is a snapshot of the interpreter after it has imported the plugin. `mount` puts compressed modules and data
files into that snapshot, and makes `import`, `open` and the reading functions of `os` find them under the paths that
they have during the build. All other paths go to the original functions.
"""

import builtins
import io
import marshal
import os
import stat
import sys
import zlib
from collections.abc import Callable, Iterator
from importlib.machinery import FileFinder, ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType
from typing import Any

# The directories of the build, in the order of `--python-path` in mod.rs.
PROJECT, LIBRARIES, SHARED, WORK = "/0", "/1", "/2", "/3"
STANDARD_LIBRARY = "/python"
STANDARD_PACK, LIBRARIES_PACK = f"{SHARED}/standard.pack", f"{WORK}/libraries.pack"

#: The size and the compressed content of each file. The content of `*.py` is its marshalled code.
_files: dict[str, tuple[int, bytes]] = {}
#: The names in each directory.
_directories: dict[str, list[str]] = {}
#: The paths that were opened, listed or examined. The build sets it to None when it has reported them.
used: set[str] | None = set()


def mount() -> None:
    """Loads the packs. It must run before the modules that keep a reference to `open` or `os.stat` are imported."""
    for pack in filter(os.path.exists, (STANDARD_PACK, LIBRARIES_PACK)):
        with open(pack, "rb") as entries:
            while entry := marshal.load(entries):
                _add(entry[0], entry[1:])
    _add_time_zones()
    vars(builtins)["open"] = vars(io)["open"] = _Overlay(open, _open)
    for name, function in (("stat", _stat), ("lstat", _stat), ("listdir", _listdir), ("scandir", _scandir)):
        setattr(os, name, _Overlay(getattr(os, name), function))
    vars(os)["access"] = _Overlay(os.access, lambda _path, _given, mode, **_: not mode & os.W_OK)
    sys.path_hooks.insert(0, _Finder)
    sys.path_importer_cache.clear()


def _add(path: str, file: tuple[int, bytes]) -> None:
    _files[path] = file
    while path := _add_to_parent(path):
        pass


def _add_to_parent(path: str) -> str:
    """Returns the parent if it is a new directory."""
    parent, _, name = path.rpartition("/")
    names = _directories.setdefault(parent, [])
    names.append(name)
    return parent if len(names) == 1 else ""


def _add_time_zones() -> None:
    """Shows the package tzdata where zoneinfo and dateutil look first. Their other sources take far longer to load."""
    root = LIBRARIES if f"{LIBRARIES}/tzdata/zoneinfo" in _directories else SHARED
    prefix = f"{root}/tzdata/zoneinfo/"
    for path in [path for path in _files if path.startswith(prefix) and not path.endswith(".py")]:
        _add("/usr/share/zoneinfo/" + path.removeprefix(prefix), _files[path])


class _Overlay:
    """Calls `packed` for the paths in memory. Like a built-in function, it does not become a method in a class."""

    def __init__(self, original: Callable[..., Any], packed: Callable[..., Any]) -> None:
        self.__wrapped__, self._packed = original, packed
        self.__name__ = self.__qualname__ = original.__name__
        self.__doc__ = original.__doc__

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        if not arguments and (keyword := next((it for it in ("file", "path") if it in options), None)):
            arguments = (options.pop(keyword),)
        if arguments and isinstance(arguments[0], (str, bytes, os.PathLike)):
            path = os.path.normpath(os.fsdecode(arguments[0]))
            if used is not None:
                used.add(path)
            if path in _files or path in _directories:
                result = self._packed(path, *arguments, **options)
                if result is not None:
                    return result
        return self.__wrapped__(*arguments, **options)


class _File(io.BytesIO):
    name: str
    mode = "rb"


def _open(
    path: str,
    _given: object,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: object = None,
) -> _File | io.TextIOWrapper | None:
    if path not in _files or path.endswith(".py") or not set(mode) <= set("rbt"):
        return None
    file = _File(zlib.decompress(_files[path][1]))
    file.name = path
    return file if "b" in mode else io.TextIOWrapper(file, encoding or "utf-8", errors, newline)


def _stat(path: str, _given: object = None, **_options: object) -> os.stat_result:
    mode, size = (stat.S_IFREG | 0o444, _files[path][0]) if path in _files else (stat.S_IFDIR | 0o555, 0)
    return os.stat_result((mode, hash(path) & 0x7FFFFFFF, 0, 1, 0, 0, size, 0, 0, 0))


def _listdir(path: str, _given: object) -> list[str] | None:
    return list(_directories[path]) if path in _directories else None


class _Entry:
    """Stands for `os.DirEntry`, which cannot be instantiated."""

    def __init__(self, directory: str, name: str) -> None:
        self.name, self.path = name, os.path.join(directory, name)

    def __fspath__(self) -> str:
        return self.path

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self.path)

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return os.path.isdir(self.path)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return os.path.isfile(self.path)

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink


class _Entries:
    """Stands for the iterator of `os.scandir`."""

    def __init__(self, entries: Iterator[_Entry]) -> None:
        self._entries = entries

    def __iter__(self) -> _Entries:
        return self

    def __next__(self) -> _Entry:
        return next(self._entries)

    def close(self, *_exception: object) -> None:
        self._entries = iter(())

    __enter__, __exit__ = __iter__, close


def _scandir(path: str, given: str) -> _Entries | None:
    if path not in _directories:
        return None
    return _Entries(_Entry(os.fsdecode(given), name) for name in _directories[path])


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        code: CodeType = marshal.loads(zlib.decompress(_files[self.path][1]))
        return code

    def get_data(self, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()


class _Finder(FileFinder):
    """Finds the modules of a directory in memory. During the build, the real directory may have more."""

    def __init__(self, path: str) -> None:
        if os.path.normpath(path) not in _directories:
            raise ImportError("the directory is not in a pack", path=path)
        loaders = sys.modules["_frozen_importlib_external"]._get_supported_file_loaders()
        super().__init__(os.path.normpath(path), *loaders)

    def find_spec(self, fullname: str, target: Any = None) -> ModuleSpec | None:
        base = f"{self.path}/{fullname.rpartition('.')[2]}"
        for path, below in ((f"{base}/__init__.py", [base]), (f"{base}.py", None)):
            if path in _files:
                # The stubs demand `load_module`, which Python 3.15 has removed.
                loader: Any = _Loader(fullname, path)
                return spec_from_file_location(fullname, path, loader=loader, submodule_search_locations=below)
        spec = super().find_spec(fullname, target)
        if spec is None and base in _directories:
            # This is a part of a namespace package.
            spec = ModuleSpec(fullname, None)
            spec.submodule_search_locations = [base]
        return spec
