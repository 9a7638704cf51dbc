# Fails for a key of Compose's schema that is `same` and has no case. Compose's program contains the schema.
sed -n '/^  "$id": "compose_spec.json"/,/^}/p' "$bin/docker-compose" | sed '1s/^/{/; $s/.*/}/' >schema.json
grep --quiet '"$defs"' schema.json || { echo 'This Docker Compose is too old; see tests/fixtures/docker-compose.sh'; exit 77; }

# plan FILE: prints `VERDICT KEY` for each key, without indexes and without the names that the file has chosen.
plan() {
    { acpctl --output json stack up --plan --grant --file "$work/acp-files/$1" || :; } | jq --raw-output '.keys[] | "\(.verdict) \(.path)"' |
        sed -E 's/\.[0-9]+(\.|$)/\1/g; s/\.[^.]+//; s/(\.(depends_on|networks|ulimits|models))\.[^.]+/\1/'
}
{
    plan compose.yaml | sed -n 's/^same //p'
    plan not-same.yaml | sed -n '/^same /!s/.* //p'
    listed docker-keys.toml
} >covered.txt
# A key also covers those below it. The keys of a mapping like `environment` cover the mapping.
jq --raw-output --from-file "$journeys/docker-contract/keys.jq" schema.json |
    awk 'NR == FNR { covered[$0 "."]; next }
        { for (key in covered) if (index($0 ".", key) == 1 || index(key, $0 ".") == 1) next; print }' covered.txt - >uncovered.txt
run diff /dev/null uncovered.txt
