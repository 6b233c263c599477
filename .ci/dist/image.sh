# Sourced by `.ci/dist.sh`: the Dockerfile's image, as a tar in OCI layout. It needs no container daemon: an image is a
# layer, two documents about it and an index, each named by its digest. The files come from `rootfs.sh` and the settings
# from the Dockerfile's last stage.
root=$part/root
layout=$part/layout
mkdir -p "$layout/blobs/sha256"
sh .ci/dist/rootfs.sh "$part/$native" "$part"
# setting INSTRUCTION [SED_PROGRAM]: the arguments of these instructions, each rewritten as JSON, separated by commas.
setting() { sed -n '/^FROM scratch/,$s/^'"$1"' //p' Dockerfile | sed "${2:-s/.*/\"&\"/}" | paste -s -d , -; }
user=$(setting USER 's/:.*//')

# The data's folder belongs to the user: volumes that are made for it take its owner over.
layer=$part/layer.tar
pack "$root" . >"$layer"
tar --append --file="$layer" --format=gnu --mtime="@$SOURCE_DATE_EPOCH" --owner=$user --group=$user --numeric-owner \
    --directory "$part/data" ./var/lib/kvnode ./var/lib/kvnode-authority ./var/lib/kvnode-client

digest() { sha256sum "$1" | cut -d ' ' -f 1; }
# blob FILE TYPE: takes a file into the layout, and prints how a document names it.
blob() {
    printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s}' \
        "$2" "$(digest "$1")" "$(stat -c %s "$1")"
    mv "$1" "$layout/blobs/sha256/$(digest "$1")"
}
unpacked=$(digest "$layer")
gzip -n ${IMAGE_ONLY:+--fast} "$layer"
layer_path=blobs/sha256/$(digest "$layer.gz")
layer=$(blob "$layer.gz" layer.v1.tar+gzip)
cat >"$part/config" <<CONFIG
{"created":"$(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)","architecture":"$(debian_name "$native")","os":"linux",
"config":{"User":$(setting USER),"WorkingDir":$(setting WORKDIR),"StopSignal":$(setting STOPSIGNAL),
"Volumes":{$(setting VOLUME 's/.*/"&":{}/')},"ExposedPorts":{$(setting EXPOSE 's/.*/"&":{}/')},"Env":[$(setting ENV)],
"Entrypoint":$(setting ENTRYPOINT ';'),"Cmd":$(setting CMD ';'),"Labels":{$(setting LABEL 's/^/"/; s/=/":/')}},
"rootfs":{"type":"layers","diff_ids":["sha256:$unpacked"]}}
CONFIG
# Docker's classic image store reads this file instead of the index.
printf '[{"Config":"blobs/sha256/%s","RepoTags":["kvnode:%s"],"Layers":["%s"]}]\n' \
    "$(digest "$part/config")" "$version" "$layer_path" >"$layout/manifest.json"
config=$(blob "$part/config" config.v1+json)
cat >"$part/manifest" <<MANIFEST
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":$config,"layers":[$layer]}
MANIFEST
manifest=$(blob "$part/manifest" manifest.v1+json)
cat >"$layout/index.json" <<INDEX
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[${manifest%?},
"platform":{"architecture":"$(debian_name "$native")","os":"linux"},
"annotations":{"org.opencontainers.image.ref.name":"$version","io.containerd.image.name":"docker.io/library/kvnode:$version"}}]}
INDEX
echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
chmod -R u=rwX,go=rX "$layout"
pack "$layout" . >"$part/files/kvnode-$version-$(debian_name "$native").oci.tar"
