"""The names and signatures that floe-api exposes, including the floe-model types that they lead to.

It reads tokens instead of compiling, and follows `pub use` and `pub type`. Signatures omit module paths, lifetimes and parameter names.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TOKEN = re.compile(r"""//[^\n]*|/\*.*?\*/|b?r(\#*)".*?"\1|b?"(?:\\.|[^"\\])*"|b?'(?:\\.[^']*|[^'\\])'|'?\w+|::|->|=>|\S""", re.DOTALL)
CLOSING = {"(": ")", "[": "]", "{": "}"}
KEYWORDS = ("use", "mod", "struct", "enum", "trait", "type", "impl", "fn", "const", "static")
# The traits that each declaring macro implements.
MACROS = {
    "wire": "Clone Debug Default PartialEq Serialize Deserialize",
    "string_enum": "Clone Copy Debug Default PartialEq Eq Hash PartialOrd Ord Serialize Deserialize Display FromStr",
    "id": "Clone Debug Default PartialEq Eq Hash PartialOrd Ord Serialize Deserialize Display",
}


class Token(str):
    """A word, a literal or a symbol. An opening bracket holds the tokens up to its closing bracket."""

    inner: list[Token]


def tokenize(source: str) -> list[Token]:
    stack: list[list[Token]] = [[]]
    for match in TOKEN.finditer(source):
        token = Token(match[0])
        if token in CLOSING.values():
            stack.pop()
        elif not token.startswith(("//", "/*")):
            token.inner = []
            stack[-1].append(token)
            if token in CLOSING:
                stack.append(token.inner)
    return stack[0]


def render(tokens: list[Token]) -> str:
    text = " ".join(token + render(token.inner) + CLOSING.get(token, "") if token in CLOSING else token for token in tokens)
    text = re.sub(r"\b[a-z_0-9]+ :: |'(?!static)\w+( ,)?", "", text)
    return re.sub(r"<>|,$|,(?=>)", "", re.sub(r" +(?!\w)|(?<!\w) +", "", text))


def split(tokens: list[Token], separator: str = ",") -> list[list[Token]]:
    """Splits at the separators outside angle brackets, and drops attributes. A part with `#[doc(hidden)]` is no interface."""
    parts: list[list[Token]] = [[]]
    hidden: set[int] = set()
    depth = 0
    for token in tokens:
        depth += (token == "<") - (token == ">")
        if token == separator and depth == 0:
            parts.append([])
        elif parts[-1] == ["#"]:
            parts[-1] = []
            if render(token.inner) == "doc(hidden)":
                hidden.add(len(parts) - 1)
        else:
            parts[-1].append(token)
    return [part for position, part in enumerate(parts) if part and position not in hidden]


def is_public(tokens: list[Token]) -> bool:
    return tokens[0] == "pub" and tokens[1].inner[:1] not in (["crate"], ["super"], ["in"])


@dataclass
class Item:
    attributes: str
    is_public: bool
    is_async: bool
    keyword: str
    rest: list[Token]


def items(tokens: list[Token]) -> Iterator[Item]:
    """The items outside tests. The keyword of a macro call is the macro's name."""
    attributes = ""
    item: list[Token] = []
    for token in tokens:
        item.append(token)
        if item[0] == "#" and token == "[":
            attributes, item = attributes + render(item), []
        elif token in (";", "{"):
            words = [word for word in item if word in KEYWORDS]
            keyword = item[-3] if item[-2:] == ["!", "{"] else "fn" if words[:2] == ["const", "fn"] else "".join(words[:1])
            if keyword and "cfg(test)" not in attributes:
                yield Item(attributes, is_public(item), "async" in item, keyword, item[item.index(Token(keyword)) + 1 :])
            attributes, item = "", []


def signature(item: Item) -> str:
    rest = item.rest[1:-1]
    if item.keyword == "fn":
        at = next(at for at, token in enumerate(rest) if token == "(" and rest[:at].count(Token("<")) == rest[:at].count(Token(">")))
        parameters = ",".join(render(split(parameter, ":")[-1]).removeprefix("mut ") for parameter in split(rest[at].inner))
        return f"{'async ' * item.is_async}fn{render(rest[:at])}({parameters}){render(rest[at + 1 :])}"
    if item.keyword == "type" or item.rest[0].endswith("_HEADER"):
        return item.keyword + render(rest)
    return item.keyword + render(split(rest, "=")[0])


def members(item: Item) -> Iterator[str]:
    """The public fields of a struct, or the variants of an enum, with their JSON names where a macro declares them."""
    body = next((token for token in item.rest if token in ("{", "(")), None)
    for position, part in enumerate(split(body.inner) if body else []):
        if item.keyword == "enum":
            payload = [render(member) for token in part[1:2] for member in split(token.inner)]
            yield f"::{part[0]} variant" + (f"({','.join(sorted(payload) if '{' in part else payload)})" if payload else "")
            if "=" in part:
                yield f"::{part[0]} named {part[-1]}"
        elif part[0].startswith('"'):
            yield from (f".{part[1]} {render(part[3:])}", f".{part[1]} named {part[0]}")
        elif is_public(part):
            yield f".{position} {render(part[1:])}" if body == "(" else f".{part[1]} {render(part[3:])}"


@dataclass(eq=False)
class Node:
    """A module or an item. Each of its facts is the text that follows its path."""

    name: str
    parent: Node | None = None
    facts: set[str] = field(default_factory=set)
    children: dict[str, Node] = field(default_factory=dict)
    imports: dict[str, list[str]] = field(default_factory=dict)
    globs: list[tuple[list[str], bool]] = field(default_factory=list)
    public: set[str] = field(default_factory=set)

    def add(self, name: str, is_public: bool) -> Node:
        self.public.update([name] * is_public)
        return self.children.setdefault(name, Node(name, self))

    def use(self, prefix: list[str], tokens: list[Token], is_public: bool) -> None:
        path = prefix + [token for token in split(tokens, "as")[0] if token not in ("::", "self")]
        if path[-1] == "{":
            for part in split(tokens[-1].inner):
                self.use(path[:-1], part, is_public)
        elif path[-1] == "*":
            self.globs.append((path[:-1], is_public))
        else:
            name = tokens[-1] if "as" in tokens else path[-1]
            self.imports[name] = path
            self.public.update([name] * is_public)


class Api:
    def __init__(self, tree: Path) -> None:
        self.crates = {name: Node(name) for name in ("floe_api", "floe_model")}
        self.impls: list[tuple[Node, Item]] = []
        self.routes: set[str] = set()
        for name, crate in self.crates.items():
            source = tree / "crates" / name.removeprefix("floe_") / "src"
            self.read(crate, source, tokenize((source / "lib.rs").read_text()))
        for module, item in self.impls:
            self.implement(module, item)
        self.paths = {path: node for name, crate in self.crates.items() for path, node in self.exports(name, crate)}

    def read(self, module: Node, directory: Path, tokens: list[Token], macro: str = "") -> None:
        for item in items(tokens):
            name, body = item.rest[0], item.rest[-1].inner
            if item.keyword == "mod":
                moved = re.search(r'path=".*?(\w+)(/mod)?\.rs"', item.attributes)
                below = directory / (moved[1] if moved else name)
                if item.rest[-1] == ";":
                    file = below.with_suffix(".rs")
                    body = tokenize((file if file.exists() else below / "mod.rs").read_text())
                self.read(module.add(name, item.is_public), below, body)
            elif item.keyword == "use":
                module.use([], split(item.rest, ";")[0], item.is_public)
            elif item.keyword == "impl":
                self.impls.append((module, item))
            elif item.keyword in MACROS:
                self.read(module, directory, body, item.keyword)
            elif item.keyword in ("routes", "endpoint"):
                self.read_routes(module, item)
            elif item.keyword == "collect":
                module.globs += [([section], True) for section in body[0].inner]
                module.add("Route", True).facts |= self.routes
                # The rest of the enum and its methods are in the body of a macro, between the repetitions.
                text = (directory.parent / "macros.rs").read_text().partition("macro_rules! declare")[2]
                self.read(module, directory, tokenize(re.sub(r"(?m)^ *\$\(.*,\)\*$", "", text))[0].inner[2].inner)
            elif item.keyword == "type" and "deprecated" in item.attributes:
                target = split(item.rest[:-1], "=")[1]
                module.use([], [*target[: [*target, "<"].index("<")], Token("as"), name], item.is_public)
            elif item.keyword in KEYWORDS:
                module.add(name, item.is_public).facts.update(self.describe(item, macro))

    def read_routes(self, module: Node, item: Item) -> None:
        body = item.rest[-1].inner
        for route in split(body, ";")[1:] if item.keyword == "routes" else [body[1:]]:
            head, _, _, types, *_ = split(route)
            parameters = f"({','.join('String' for _ in split(head[1].inner))})" if head[1] == "(" else ""
            module.add(head[0], True).facts.add(f" endpoint{parameters} {render(types)}")
            if item.keyword == "routes":
                self.routes.add(f"::{head[0]} variant{parameters}")

    @staticmethod
    def describe(item: Item, macro: str) -> Iterator[str]:
        if item.keyword == "trait":
            methods = list(items(item.rest[-1].inner))
            yield " ".join([" requires", *sorted(method.rest[0] for method in methods if method.rest[-1] == ";")])
            yield from (f"::{method.rest[0]} {signature(method)}" for method in methods)
        elif item.keyword in ("struct", "enum"):
            derived = " ".join([*re.findall(r"derive\((.*?)\)", item.attributes), MACROS.get(macro, "")])
            yield from [" type", *members(item), *(f" impl {trait}" for trait in re.findall(r"\w+", derived))]
            if "non_exhaustive" in item.attributes:
                yield " non_exhaustive"
        else:
            yield f" {signature(item)}"

    def implement(self, module: Node, item: Item) -> None:
        head = split(item.rest[:-1], "where")[0]
        if head[0] == "<":
            head = head[len(split(head, ">")[0]) + 1 :]
        *trait, target = split(head, "for")
        node = self.resolve(module, [token for token in target[: [*target, "<"].index("<")] if token != "::"])
        if node and trait:
            node.facts.add(f" impl {render(trait[0])}")
        elif node:
            for member in (member for member in items(item.rest[-1].inner) if member.is_public):
                text = re.sub(rf"\b{node.name}\b", "Self", signature(member))
                # A constant can replace a unit variant, also in patterns.
                node.facts.add(f"::{member.rest[0]} {'variant' if text == 'const:Self' else text}")

    def resolve(self, module: Node | None, path: list[str], seen: tuple[tuple[Node, str], ...] = ()) -> Node | None:
        if module is None or not path:
            return module
        name, *rest = path
        if (module, name) in seen:
            return None
        if name == "crate":
            return self.resolve(module.parent, path, seen) if module.parent else self.resolve(module, rest, seen)
        found = module.parent if name == "super" else module.children.get(name) or self.crates.get(name)
        for target in [module.imports[name]] if name in module.imports else [[*glob, name] for glob, _ in module.globs]:
            found = found or self.resolve(module, target, (*seen, (module, name)))
        return self.resolve(found, rest, seen)

    def exports(self, prefix: str, module: Node) -> Iterator[tuple[str, Node]]:
        for name in module.public:
            node = self.resolve(module, [name]) or Node(name, facts={" type"})
            yield f"{prefix}::{name}", node
            yield from self.exports(f"{prefix}::{name}", node)
        for glob, is_public in module.globs:
            if is_public and (source := self.resolve(module, glob)):
                yield from self.exports(prefix, source)

    def facts(self, only_exposed: bool) -> set[str]:
        """A release promises only the exposed part of floe-model, but any part of a later one can keep that promise."""
        nodes = {node for path, node in self.paths.items() if path.startswith("floe_api") or not only_exposed}
        added = nodes
        while added:
            named = {(node.parent, name) for node in added for fact in node.facts for name in re.findall(r'(?<![\w"])[A-Z]\w+', fact.split(" ", 1)[1])}
            # Signatures have lost their module paths, so a name that is not in scope stands for every type of that name.
            resolved = [(name, self.resolve(module, [name])) for module, name in named]
            unknown = {name for name, node in resolved if not node}
            added = ({node for _, node in resolved if node} | {node for node in self.paths.values() if node.name in unknown}) - nodes
            nodes |= added
        return {f"rust {path}{fact}" for path, node in self.paths.items() if node in nodes for fact in node.facts}

    def aliases(self) -> dict[str, set[str]]:
        """The current names of the types that are also exported under another name."""
        found: dict[str, set[str]] = {}
        for path, node in self.paths.items():
            if (name := path.rpartition("::")[2]) != node.name:
                found.setdefault(name, set()).add(node.name)
        return found

    def extensibility(self, released: set[str]) -> Iterator[str]:
        """A new type must be non_exhaustive. A released one must not become so, because that breaks its literals."""
        exposed = self.facts(only_exposed=True)
        old = {node for path, node in self.paths.items() if f"rust {path} type" in released}
        marked = {node for path, node in self.paths.items() if f"rust {path} non_exhaustive" in released}
        for path, node in sorted(self.paths.items()):
            has_members = any(fact.startswith(".") or " variant" in fact for fact in node.facts)
            if " non_exhaustive" in node.facts:
                if node in old - marked:
                    yield f"{path} is released, so it must not become non_exhaustive"
            elif f"rust {path} type" in exposed and has_members and node not in old:
                yield f"{path} is new, so it must be non_exhaustive"
