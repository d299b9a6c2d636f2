"""JSON Schemas of what commands print."""

from typing import Any


def forbid_more_fields(schema: Any) -> Any:
    """Return the schema without room for the fields of later versions."""
    if isinstance(schema, list):
        return [forbid_more_fields(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    extra = {"additionalProperties": False} if "properties" in schema else {}
    return {key: forbid_more_fields(value) for key, value in schema.items()} | extra
