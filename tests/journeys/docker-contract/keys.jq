# Prints the keys of Compose's schema, without the names that a file chooses: `services.networks.aliases`.
."$defs" as $definitions
| def below:
    (."$ref" // empty | $definitions[ltrimstr("#/$defs/")] | below),
    (.properties // {} | to_entries[] | [.key] + (.value | below // [])),
    (.oneOf[]?, .items, .patternProperties[]? | objects | below);
[below | join(".") | sub("external.name"; "external")] | unique[]
