#!/bin/sh
# Makes what the HTTP clients of `kvnode/tests/it/clients.rs` need, if it changed, and prints the folder: `python` has
# requests and httpx, `all` also the clients that are generated from docs/openapi.json, for Python and TypeScript. On a
# person's machine that lacks the tools it says so and prints nothing; in CI it fails.
set -eu
cd "$(dirname "$0")/.."
part=$1
folder=$PWD/target/clients/$part
sources=kvnode/tests/clients
example=docs/examples/kvstore

give_up() {
    echo "LEFT OUT: HTTP clients ($part): $1" >&2
    if [ "${CI:-}" = true ]; then exit 1; fi
    exit 0
}

wanted=$(cat "$sources/$part.txt" "$0" | cksum)
[ "$part" = python ] || wanted=$(cat "$sources/$part.txt" "$0" "$sources"/typescript/* "$sources/manual.go" "$example".* docs/openapi.json | cksum)
if [ "$(cat "$folder/made-from" 2>/dev/null)" = "$wanted" ]; then
    echo "$folder"
    exit 0
fi
rm -rf "$folder"
mkdir -p "$folder"
python3 -m venv "$folder/venv" >&2 || give_up "Python with venv is missing (get it: apt install python3 python3-venv)"
"$folder/venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps --requirement "$sources/$part.txt" >&2 ||
    give_up "its packages cannot be installed (see above)"
if [ "$part" = all ]; then
    for tool in node npm java go; do command -v $tool >/dev/null || give_up "$tool is missing"; done
    packages=$("$folder/venv/bin/python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
    PATH=$folder/venv/bin:$PATH openapi-python-client generate --path docs/openapi.json --meta none \
        --output-path "$packages/kvnode_client" >&2
    cp -r "$sources/typescript" "$folder/typescript"
    cp "$example.ts" "$folder/typescript"
    cp "$example.go" "$sources/manual.go" "$folder"
    go vet "$folder/kvstore.go" "$folder/manual.go" >&2
    go build -o "$folder/manual-go" "$folder/kvstore.go" "$folder/manual.go" >&2
    (
        cd "$folder/typescript"
        npm ci --silent --no-audit --no-fund >&2 || exit 3
        npx --no-install openapi-ts --input ../../../../docs/openapi.json --output client >&2
    ) || give_up "the TypeScript client cannot be made (see above)"
    (cd "$folder/typescript" && npx --no-install tsc >&2)
fi
echo "$wanted" >"$folder/made-from"
echo "$folder"
