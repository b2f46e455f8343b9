"""Fails if a crate offers other crates a function whose error is a `String`, because callers cannot match its causes.

It reads the return types of public functions and of traits' methods, public aliases, and the errors of conversions such
as `FromStr`. Parameters and fields are not checked. The lint `unreachable_pub` ensures that what is `pub` is exported.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from rust_source import OPENING, Item, Module, Token, crates, items, outside_generics, parse, split_at_commas


def has_string_error(tokens: list[Token], aliases: set[str]) -> bool:
    """Whether a type contains `Result<_, String>`, or one of the `aliases` for such a type."""
    for index, token in enumerate(tokens):
        if token in aliases or (token in OPENING and has_string_error(token.inner, aliases)):
            return True
        if token == "Result" and tokens[index + 1 : index + 2] == ["<"]:
            rest = tokens[index + 1 :]
            end = next((at for at, _ in outside_generics(rest)), len(rest))
            if [part[-1] for part in split_at_commas(rest[1 : end - 1])][1:] == ["String"]:
                return True
    return False


def result_type(item: Item) -> list[Token]:
    """What a function returns, or what an alias stands for."""
    tokens = item.tokens[: len(item.tokens) - item.has_body]
    outer = {token: index for index, token in reversed(list(outside_generics(tokens)))}
    start = outer.get(Token("->" if item.kind == "fn" else "="), len(tokens))
    return tokens[start + 1 : outer.get(Token("where"))]


def offered(item: Item, private: set[str]) -> Iterator[tuple[str, Item]]:
    """The functions and aliases in `item` that other crates can use, each with its name."""
    if item.kind == "impl":
        words = [token for _, token in outside_generics(item.tokens[:-1])]
        owner = words[: words.index(Token("where")) if "where" in words else None][-1]
        if owner not in private:
            yield from ((f"{owner}::{it.name}", it) for it in items(item.body) if it.public or it.kind == "type")
    elif item.public and item.kind == "trait":
        yield from ((f"{item.name}::{it.name}", it) for it in items(item.body))
    elif item.public and item.kind in ("fn", "type"):
        yield item.name, item


def problems(crate: Module) -> Iterator[str]:
    everything = [item for module in crate.descendants() for item in module.items]
    types = [item for item in everything if item.kind in ("struct", "enum")]
    private = {item.name for item in types} - {item.name for item in types if item.public}
    aliases = {it.name for it in everything if it.kind == "type" and has_string_error(result_type(it), set())}
    for name, item in (pair for outer in everything for pair in offered(outer, private)):
        is_error = item.name in ("Err", "Error") and result_type(item) == ["String"]
        if is_error or has_string_error(result_type(item), aliases):
            yield name


def main() -> None:
    libraries = [src for _, src in crates(Path()) if (src / "lib.rs").exists()]
    found = [f"{src}: {name}" for src in libraries for name in problems(Module.load(parse(src / "lib.rs"), src))]
    if found:
        sys.exit("\n".join([*found, "These fail with a String. Return a thiserror type, or make them pub(crate)."]))


if __name__ == "__main__":
    main()
