#!/bin/sh
# curl as a client; its arguments are options of curl, for example `--http2`. What it reads and writes is described in
# `kvnode/tests/it/clients.rs`.
options=$*
while read -r method path body answer; do
    case $method in
    HEAD) set -- --head --output /dev/null ;;
    PUT) set -- --upload-file "$body" --output "$answer" ;;
    POST) set -- --data-binary "@$body" --output "$answer" ;;
    *) set -- --request "$method" --output "$answer" ;;
    esac
    # shellcheck disable=SC2086
    curl $options --silent --show-error --max-time 30 --noproxy '*' --cacert "$KV_CA" \
        --header "authorization: Bearer $KV_TOKEN" --write-out '%{http_code} %{http_version} %header{etag}\n' \
        "$@" "$KV_URL$path" </dev/null
done
