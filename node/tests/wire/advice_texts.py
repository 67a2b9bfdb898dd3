"""The texts that Rust and TypeScript sources can produce: string literals with their placeholders filled, help comments and JSX.

A placeholder is followed through bindings, branches and callers to the literals that it can stand for. Anything else becomes `VALUE`.
"""

import html
import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator

import tree_sitter_rust
import tree_sitter_typescript
from tree_sitter import Language, Node, Parser

UNKNOWN = "VALUE"
# No command takes this, so a list of arguments cannot pass for one value.
UNKNOWN_WORDS = "--UNKNOWN-WORDS"
DEPTH_MAX = 8
LANGUAGES = {
    "rs": Language(tree_sitter_rust.language()),
    "ts": Language(tree_sitter_typescript.language_typescript()),
    "tsx": Language(tree_sitter_typescript.language_tsx()),
}
LITERALS = {"string_literal", "raw_string_literal", "string", "template_string"}
# Expressions that have the value of their last child.
WRAPPERS = {"block", "else_clause", "expression_statement", "reference_expression", "parenthesized_expression", "closure_expression",
            "match_arm", "jsx_expression", "template_substitution"}
# Calls that return their receiver, and calls that return one of their arguments.
OF_RECEIVER = {"to_owned", "to_string", "into", "clone", "as_str", "filter", "unwrap_or", "unwrap_or_default"}
OF_ARGUMENTS = {"Some", "then", "then_some", "map", "map_or", "map_or_else", "unwrap_or"}
# Nobody is shown the arguments of these calls.
SEARCHES = {"contains", "starts_with", "ends_with", "strip_prefix", "includes"}
# The doc comments of these types are help texts.
HAS_HELP = re.compile(r"derive\(.*\b(Parser|Subcommand|Args|ValueEnum|Request|Response)\b")
# The listed words show that a sentence is about the program itself.
START = re.compile(r"(?<![\w/.=-])conclave +(?!(?:in|instead|is|sends|too)\b)(?=[\w-])")
CLAUSE_END = re.compile(r"\n|((?<!\.)\.|[,;:])(\s|$)| \(|\)| [<>|&]|$")


def commands_in(text: str) -> Iterator[tuple[str, bool]]:
    """Each command in a message, and whether it is in quotes."""
    for start in START.finditer(text):
        rest = text[start.start():]
        quote = text[:start.start()][-1:]
        if quote in ("'", '"', "`"):
            yield rest.partition(quote)[0], True
        else:
            yield CLAUSE_END.split(rest)[0].strip(), False


def code(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def parts(node: Node | None) -> list[Node]:
    return [child for child in node.named_children if "comment" not in child.type] if node else []


def fields(node: Node, *names: str) -> list[Node]:
    return [child for name in names for child in node.children_by_field_name(name)]


def called_name(call: Node) -> str:
    return re.split(r"[.:]", code(call.child_by_field_name("function")))[-1]


def arguments(call: Node) -> list[Node]:
    return parts(call.child_by_field_name("arguments"))


def unescaped(text: str) -> str:
    return re.sub(r"\\(\n\s*|.)", lambda match: {"n": "\n", "\n": ""}.get(match[1][0], match[1]), text)


def joined(pieces: Iterable[Iterable[str]]) -> set[str]:
    return {"".join(choice) for choice in itertools.product(*pieces)}


class Sources:
    def __init__(self, files: dict[str, str]) -> None:
        self.file_of: dict[Node, str] = {}
        self.calls: dict[str, list[Node]] = defaultdict(list)
        self.definitions: dict[str, list[Node]] = defaultdict(list)
        self.texts: list[Node] = []
        self.help: list[tuple[Node, str]] = []
        for name, text in files.items():
            # The arguments of a macro are mere tokens, and those of a function are expressions.
            text = text.replace("format!(", "format_(")
            self.index(name, Parser(LANGUAGES[name.rpartition(".")[2]]).parse(text.encode()).root_node, False)

    def index(self, file: str, parent: Node, has_help: bool) -> None:
        attributes = ""
        comment = ""
        for node in parent.named_children:
            kind = node.type
            if kind == "line_comment":
                comment += code(node.child_by_field_name("doc")).rstrip() or "\n"
                continue
            if kind == "attribute_item":
                attributes += code(node)
                self.index(file, node, False)
                continue
            is_help = has_help or bool(attributes and HAS_HELP.search(attributes))
            is_pattern = kind == "arguments" and called_name(parent) in SEARCHES
            if "#[cfg(test)]" not in attributes and not is_pattern:
                self.add(file, node, comment if is_help else "")
                self.index(file, node, is_help)
            attributes = ""
            comment = ""

    def add(self, file: str, node: Node, help_text: str) -> None:
        self.file_of[node] = file
        if help_text:
            self.help.append((node, help_text))
        if node.type == "call_expression":
            self.calls[called_name(node)].append(node)
        elif node.type in ("function_item", "const_item"):
            self.definitions[code(node.child_by_field_name("name"))].append(node)
        elif node.type == "jsx_element" or (node.type in LITERALS and not code(node).startswith("b")):
            self.texts.append(node)

    def values(self, node: Node, depth: int = 0, position: int | None = None) -> set[str]:
        """The texts that an expression can be. `position`: that of the wanted item, if the expression is a tuple."""
        def any_of(nodes: Iterable[Node]) -> set[str]:
            return {value for one in nodes for value in self.values(one, depth, position)}

        match node.type:
            case _ if depth > DEPTH_MAX:
                return {UNKNOWN}
            case "string_literal" | "raw_string_literal":
                return joined(self.rust_pieces(node, depth))
            case "string" | "template_string" | "jsx_element":
                return joined(self.typescript_piece(child, depth) for child in parts(node))
            case "identifier":
                return self.named(code(node), node, depth + 1)
            case "if_expression" | "ternary_expression":
                return any_of(fields(node, "consequence", "alternative"))
            case "match_expression":
                return any_of(parts(node.child_by_field_name("body")))
            case "return_expression":
                return set()
            case "tuple_expression" if position is not None:
                return self.values(parts(node)[position], depth)
            case "call_expression":
                name = called_name(node)
                receiver = fields(fields(node, "function")[0], "value")
                if name == "format_":
                    return any_of(arguments(node)[:1])
                if name == "push_str":
                    return joined([any_of(receiver), any_of(arguments(node))])
                if code(node).endswith('.join(" ")'):
                    return {UNKNOWN_WORDS}
                if code(node) == "String::new()":
                    return {""}
                results = (receiver if name in OF_RECEIVER else []) + (arguments(node) if name in OF_ARGUMENTS else [])
                return any_of(results) or {UNKNOWN}
            case kind if kind in WRAPPERS and parts(node):
                return any_of(parts(node)[-1:])
        return {UNKNOWN}

    def rust_pieces(self, literal: Node, depth: int) -> Iterator[set[str]]:
        text = "".join(map(code, parts(literal)))
        following = [node for node in parts(literal.parent) if node.start_byte > literal.start_byte]
        is_format = literal.parent and literal.parent.type == "arguments"
        counter = itertools.count()
        for place, piece in enumerate(re.split(r"(?<!\{)\{(\w*)(?::[^{}]*)?\}", unescaped(text))):
            if place % 2 == 0:
                yield {piece}
            elif piece.isidentifier():
                yield self.filling(self.named(piece, literal, depth + 1))
            else:
                number = int(piece or next(counter))
                yield self.filling(self.values(following[number], depth + 1) if is_format and number < len(following) else set())

    def typescript_piece(self, node: Node, depth: int) -> set[str]:
        if node.type in ("template_substitution", "jsx_expression"):
            return self.filling(self.values(node, depth + 1))
        if node.type in ("jsx_text", "html_character_reference"):
            return {html.unescape(re.sub(r"\s+", " ", code(node)))}
        # An element inside another is a text of its own.
        return {"\n" if node.type.startswith("jsx_") else unescaped(code(node))}

    @staticmethod
    def filling(values: set[str]) -> set[str]:
        """All paths parse alike, so one stands for them."""
        return {UNKNOWN if re.fullmatch(r"\w*/\S*", value) else value for value in values} or {UNKNOWN}

    def named(self, name: str, use: Node, depth: int) -> set[str]:
        if name == "None":
            return set()
        scope = use
        while scope.parent:
            for earlier in reversed([node for node in parts(scope.parent) if node.end_byte <= scope.start_byte]):
                binding = parts(earlier)[0] if earlier.type == "lexical_declaration" else earlier
                if binding.type not in ("let_declaration", "variable_declarator"):
                    continue
                pattern = fields(binding, "pattern", "name")[0]
                if re.search(rf"\b{re.escape(name)}\b", code(pattern)):
                    items = [code(item) for item in parts(pattern) if pattern.type == "tuple_pattern"]
                    position = items.index(name) if name in items else None
                    return {value for node in fields(binding, "value") for value in self.values(node, depth, position)}
            scope = scope.parent
            if scope.type == "function_item" and (passed := self.passed(name, scope)):
                return {value for node in passed for value in self.values(node, depth)}
        constants = [value for node in self.definitions[name] if self.is_meant(node, use) for value in fields(node, "value")]
        return self.values(constants[0], depth) if constants else {UNKNOWN}

    def passed(self, parameter: str, function: Node) -> list[Node]:
        """What the callers of a function pass for one of its parameters."""
        names = [code(name) for node in parts(function.child_by_field_name("parameters")) for name in fields(node, "pattern")]
        if parameter not in names:
            return []
        calls = [arguments(call) for call in self.calls[code(function.child_by_field_name("name"))] if self.is_meant(function, call)]
        return [given[names.index(parameter)] for given in calls if len(given) == len(names)]

    def is_meant(self, definition: Node, use: Node) -> bool:
        """Imports are not followed: a name means a definition in the same file, or else the only public one."""
        namesakes = self.definitions[code(definition.child_by_field_name("name"))]
        return self.file_of[definition] == self.file_of[use] or (len(namesakes) == 1 and code(definition).startswith("pub"))
