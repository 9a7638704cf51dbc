"""Lists the stored fields of a release, from the OpenAPI document that its node serves."""


def fields(document, kinds):
    """Returns lines `KIND<tab>PATH<tab>VALUES`. A star stands for each part or element. Only enumerations have values."""
    schemas = document["components"]["schemas"]

    def walk(schema, path):
        if "$ref" in schema:
            yield from walk(schemas[schema["$ref"].rsplit("/", 1)[1]], path)
        elif options := [one for key in ("oneOf", "anyOf", "allOf") for one in schema.get(key, []) if one.get("type") != "null"]:
            for option in options:
                yield from walk(option, path)
        elif "properties" in schema:
            for name, field in schema["properties"].items():
                yield from walk(field, f"{path}/{name}")
        elif isinstance(inner := schema.get("items", schema.get("additionalProperties")), dict):
            yield from walk(inner, f"{path}/*")
        else:
            yield path, ",".join(str(value) for value in schema.get("enum", []) if value is not None)

    roots = [(kind, "/spec", kind.title().replace("_", "").replace("-", "") + "Spec") for kind in kinds]
    roots += [("*", "/runtime", "Runtime")] if "Runtime" in schemas else []
    found = {(kind, *field) for kind, path, name in roots for field in walk(schemas[name], path)}
    return ["\t".join(field).rstrip("\t") for field in sorted(found)]


def declared_kinds(document):
    """Returns the kinds that have a spec. The enumeration lists them before the reported ones."""
    kinds = document["components"]["schemas"]["Kind"]["enum"]
    return kinds[: kinds.index("volume")]
