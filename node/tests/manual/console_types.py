"""Renders TypeScript types from the OpenAPI description: those that the console imports from `api-types.ts`, and what they refer to."""

import json
import re
from pathlib import Path
from typing import Any

APP = Path(__file__).resolve().parents[2] / "console/app"
FILE = APP / "lib/api-types.ts"
IMPORT = re.compile(r'(?:import|export) type \{([^}]*)\} from "[./\w]*/api-types\.ts"')
SCALARS = {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", None: "Json"}


def typescript(schema: Any, needed: set[str], indent: str = "") -> str:
    """Adds the names that the type refers to to `needed`."""
    if schema is True:
        return "Json"
    if schema.get("enum") == [None]:
        return "null"
    if "$ref" in schema:
        text = schema["$ref"].rpartition("/")[2]
        needed.add(text)
    elif "allOf" in schema:
        text = " & ".join(typescript(part, needed, indent) for part in schema["allOf"])
    elif "anyOf" in schema:
        text = " | ".join(typescript(part, needed, indent) for part in schema["anyOf"])
    elif schema.get("type") == "array":
        item = typescript(schema["items"], needed, indent)
        text = f"({item})[]" if " | " in item else f"{item}[]"
    elif "properties" in schema:
        text = "{\n"
        for name, member in schema["properties"].items():
            key = name if name.isidentifier() else json.dumps(name)
            mark = "" if name in schema.get("required", []) else "?"
            text += f"{indent}  {key}{mark}:{laid_out(member, needed, indent + '  ')};\n"
        text += indent + "}"
    elif "additionalProperties" in schema:
        text = f"Record<string, {typescript(schema['additionalProperties'], needed, indent)}>"
    else:
        text = SCALARS[schema.get("type")]
    return f"{text} | null" if schema.get("nullable") else text


def laid_out(schema: Any, needed: set[str], indent: str) -> str:
    """What follows a member's colon. Prettier puts each choice of a union on a new line if one of them has several lines."""
    text = typescript(schema, needed, indent)
    if "\n" not in text or len(schema.get("anyOf", [])) < 2:
        return f" {text}"
    parts = [typescript(part, needed, indent + "    ") for part in schema["anyOf"]]
    choices = [part.removesuffix(" | null") for part in parts]
    if choices != parts and "null" not in choices:
        choices.append("null")
    return "".join(f"\n{indent}  | {choice}" for choice in choices)


def render(document: dict[str, Any], update_command: str) -> str:
    imports = [names for file in APP.rglob("*.ts*") for names in IMPORT.findall(file.read_text(encoding="utf-8"))]
    needed = {name.split()[0] for names in imports for name in names.split(",") if name.strip()}
    types: dict[str, str] = {}
    while missing := needed - types.keys():
        types |= {name: typescript(document["components"]["schemas"][name], needed) for name in missing}
    head = f"//! The server's responses. Generated: import a name of its OpenAPI description, and run\n//! {update_command}\n"
    head += "/* oxlint-disable max-lines */\n"
    head += '\nimport type { Json } from "./json.ts";\n'
    return head + "".join(f"\nexport type {name} = {types[name]};\n" for name in sorted(types))
