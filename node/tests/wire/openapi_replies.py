"""Checks answers against the OpenAPI description. It is stricter than OpenAPI: a member that is not described is a fault."""

from typing import Any

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

# It has more members: `data`, and at some paths copies of its members for old clients.
ENVELOPE = {"$ref": "#/components/schemas/Answer"}


class Replies:
    def __init__(self, document: dict[str, Any]) -> None:
        self.document = document
        self.validators: dict[str, Draft202012Validator | None] = {}

    def fault(self, method: str, path: str, answer: Any) -> str | None:
        """What is wrong with the body of an answer with the status 200. `path` is the description's."""
        name = self.document["paths"][path][method.lower()]["responses"]["200"]["$ref"].rpartition("/")[2]
        # RFC 8555 describes the answers of ACME, which have no envelope.
        if name == "Answer" and (answer.get("data") or ("request_id" not in answer and "/acme/" not in path)):
            return "the row does not declare its response"
        if name not in self.validators:
            content = self.document["components"]["responses"][name]["content"].get("application/json")
            self.validators[name] = content and Draft202012Validator(self.strict(content["schema"]))
        validator = self.validators[name]
        error = validator and best_match(validator.iter_errors(answer))
        return f"{error.json_path}: {error.message}" if error else None

    def strict(self, schema: Any) -> Any:
        """The same in JSON Schema, without references."""
        if isinstance(schema, bool):
            return schema
        if "$ref" in schema:
            return self.strict(self.document["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
        strict = dict(schema)
        for keyword in schema.keys() & {"items", "additionalProperties"}:
            strict[keyword] = self.strict(schema[keyword])
        for keyword in schema.keys() & {"allOf", "anyOf"}:
            strict[keyword] = [self.strict(part) for part in schema[keyword]]
        if "properties" in schema:
            strict["properties"] = {name: self.strict(member) for name, member in schema["properties"].items()}
            strict.setdefault("additionalProperties", False)
        if ENVELOPE in schema.get("allOf", []):
            strict["allOf"][1] |= {"additionalProperties": True, "required": ["data"]}
        # In OpenAPI 3.0, `nullable` only widens the `type` beside it. All other keywords still apply to `null`.
        if schema.get("nullable"):
            strict["type"] = [schema["type"], "null"]
        return strict
