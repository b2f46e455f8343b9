"""What a release made public in Rust still holds, and new public types can grow.

    public_items.py record FIXTURE [CHECKOUT]   writes FIXTURE/public-items.txt.gz
    public_items.py check                       compares the current directory with each list in compat/releases

A list has a line for each fact that a caller can rely on: a path, a signature, a field, a variant, a trait that a type
has, and all members of a type that callers may construct, match or implement. Types are compared by their last name.
"""

import gzip
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from rust_source import Item, Module, ModulePath, Token, crates, items, outside_generics, parse, render, split_at_commas

FILE = "public-items.txt.gz"
EXHAUSTIVE = " has exactly "
# The tests' own library, which no release contains.
UNRELEASED = {"litek8s_compat"}


def signature(item: Item) -> str:
    """Without what callers do not see: the names of parameters, and a constant's value."""
    tokens = item.tokens[: len(item.tokens) - item.has_body]
    if item.kind != "fn":
        return render(tokens) if item.kind == "type" else render(tokens).partition("=")[0]
    at = next(index for index, token in outside_generics(tokens) if token == "(")
    parameters = (render(one).removeprefix("mut ").split(":", 1)[-1] for one in split_at_commas(tokens[at].inner))
    return f"{render(tokens[:at])}({','.join(parameters)}){render(tokens[at + 1 :])}"


def members(item: Item) -> list[Item]:
    """The fields of a struct or a variant, or the variants of an enum."""
    groups = [token for _, token in outside_generics(item.tokens) if token in ("{", "(")]
    return [Item(part) for part in split_at_commas(groups[-1].inner)] if groups else []


def type_facts(item: Item) -> Iterator[str]:
    for attribute in item.attributes:
        if attribute.startswith("derive("):
            yield from (f" is {name}" for name in attribute.removeprefix("derive(")[:-1].split(","))
    parts = members(item)
    for part in parts:
        if item.kind == "struct":
            yield from [f" has {render(part.tokens)}"] * part.public
        elif "non_exhaustive" in part.attributes:
            yield from (f" has {part.tokens[0]}({render(one.tokens)},..)" for one in members(part))
        else:
            yield f" has {part.tokens[0]}({','.join(render(one.tokens) for one in members(part))})"
    if "non_exhaustive" not in item.attributes and all(part.public or item.kind == "enum" for part in parts):
        yield f"{EXHAUSTIVE}{len(parts)} members"


class Workspace:
    def __init__(self, root: Path) -> None:
        libraries = ((name, src) for name, src in crates(root) if (src / "lib.rs").exists())
        self.crates = {name: Module.load(parse(src / "lib.rs"), src) for name, src in libraries}
        self.implemented: dict[Item | Module, list[str]] = defaultdict(list)
        for module in (module for crate in self.crates.values() for module in crate.descendants()):
            for item in module.items:
                if item.kind == "impl":
                    self._add_impl(module, item)

    def _add_impl(self, module: Module, item: Item) -> None:
        head = list(outside_generics(item.tokens[:-1]))
        words = [token for _, token in head]
        start = words.index(Token("for" if "for" in words else "impl"))
        end = words.index(Token("where")) if "where" in words else len(words)
        for target in self.resolve(module, tuple(word for word in words[start + 1 : end] if word != "::")):
            if "for" in words:
                self.implemented[target].append(f" is {render(item.tokens[head[1][0] : head[start][0]])}")
            self.implemented[target] += [f" has {signature(one)}" for one in items(item.body) if one.public]

    def resolve(self, module: Module, path: ModulePath) -> list[Item | Module]:
        """What `path` names in `module`: a module and a function can share a name. Nothing if it is not ours."""
        if not path or path == ("*",):
            return [module]
        name, rest = path[0], path[1:]
        if name in ("crate", "super"):
            return self.resolve(module.parent or module, path if name == "crate" and module.parent else rest)
        if rest and (inner := module.children.get(name) or self.crates.get(name)):
            return self.resolve(inner, rest)
        return (
            [self.crates[name]]
            if name in self.crates
            else [target for item in module.items for target in self._bound_by(module, item, name, rest)]
        )

    def _bound_by(self, module: Module, item: Item, name: str, rest: ModulePath = ()) -> Iterator[Item | Module]:
        if item.kind == "use":
            for alias, path in item.uses:
                # `use anyhow::anyhow` does not name itself.
                if alias == name and (path[0] != name or name in module.children):
                    yield from self.resolve(module, path + rest)
        elif item.name == name and item.kind != "impl" and not rest:
            yield module.children[name] if item.kind == "mod" else item

    def facts(self, path: str, target: Item | Module) -> Iterator[str]:
        if isinstance(target, Module):
            for item in (item for item in target.items if item.public):
                for name in [name for name, _ in item.uses] if item.kind == "use" else [item.name]:
                    inner = path if name == "*" else f"{path}::{name}"
                    yield inner
                    for bound in self._bound_by(target, item, name):
                        yield from self.facts(inner, bound)
        elif target.kind in ("struct", "enum"):
            yield from (path + fact for fact in [*type_facts(target), *self.implemented[target]])
        elif target.kind == "trait":
            parts = list(items(target.body))
            yield from (f"{path} has {signature(part)}" for part in parts)
            yield f"{path} requires {','.join(sorted(part.name for part in parts if not part.has_body))}"
        else:
            yield f"{path} is {signature(target).replace(f' {target.name}', '', 1)}"


def public_items(root: Path) -> set[str]:
    workspace = Workspace(root)
    released = ((name, crate) for name, crate in workspace.crates.items() if name not in UNRELEASED)
    return {fact for name, crate in released for fact in workspace.facts(name, crate)}


def problems(released: set[str], current: set[str]) -> Iterator[str]:
    for fact in sorted(released - current):
        yield f"released, and no longer true: {fact}"
    # A type that has moved is new only at its new path.
    known = {fact.rpartition("::")[2] for fact in released if EXHAUSTIVE in fact}
    for fact in sorted(current - released):
        path = fact.partition(" ")[0]
        if EXHAUSTIVE in fact and path not in released and fact.rpartition("::")[2] not in known:
            yield f"{path} could never grow: make it pub(crate) or #[non_exhaustive]"


def record(fixture: Path, root: Path) -> None:
    (fixture / FILE).write_bytes(gzip.compress("\n".join(sorted(public_items(root))).encode(), mtime=0))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", fixture, *checkout]:
            record(Path(fixture), Path(*checkout))
        case ["check"]:
            lists = (gzip.decompress(file.read_bytes()).decode() for file in Path("compat/releases").glob(f"*/{FILE}"))
            recorded = {line for text in lists for line in text.splitlines()}
            sys.exit("\n".join(problems(recorded, public_items(Path()))) or None)
        case _:
            sys.exit(__doc__)
