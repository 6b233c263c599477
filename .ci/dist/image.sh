# Sourced by `.ci/dist.sh`: an image with kvnode and kvctl, as a tar in OCI layout. It needs no container daemon: an image
# is a layer, two documents about it and an index, each named by its digest. The layer also has the C library of this
# machine, Mozilla's root certificates for kvctl's backups to S3, and a user who may write only to volumes. The root may
# be read-only.
user=65532
root=$part/image
layout=$part/layout
mkdir -p "$root/usr/bin" "$root/etc" "$root/proc" "$root/dev" "$root/sys" "$root/tmp" "$layout/blobs/sha256" \
    "$root/etc/ssl/certs" "$part/data/var/lib/kvnode" "$part/data/var/lib/kvnode-authority"
cp "$part/$native/kvnode" "$part/$native/kvctl" "$root/usr/bin"
# Not this machine's own bundle, which may include private CAs.
roots=${IMAGE_ROOTS:-/usr/share/ca-certificates/mozilla}
LC_ALL=C sh -c 'awk 1 "$0"/*.crt' "$roots" >"$root/etc/ssl/certs/ca-certificates.crt" ||
    die "$roots has no root certificates (get them: apt install ca-certificates, or set IMAGE_ROOTS to a directory of *.crt)"
# Each library at the place where the loader looks for it, and its licence where the system has it.
{ ldd "$part/$native/kvnode" && ldd "$part/$native/kvctl"; } | grep -o '/[^ ]*' | sort -u | while read -r library; do
    mkdir -p "$root${library%/*}"
    cp -L "$library" "$root$library"
done
for package in ca-certificates libc6 libgcc-s1; do
    [ ! -f "/usr/share/doc/$package/copyright" ] || {
        mkdir -p "$root/usr/share/doc/$package"
        cp -L "/usr/share/doc/$package/copyright" "$root/usr/share/doc/$package/"
    }
done
echo "kvnode:x:$user:$user::/var/lib/kvnode:/sbin/nologin" >"$root/etc/passwd"
echo "kvnode:x:$user:" >"$root/etc/group"
echo "hosts: files dns" >"$root/etc/nsswitch.conf"
chmod -R u=rwX,go=rX "$root" "$part/data"
chmod 1777 "$root/tmp"
chmod 0700 "$part/data/var/lib/"*

# The data's folder belongs to the user: volumes that are made for it take its owner over.
layer=$part/layer.tar
pack "$root" . >"$layer"
tar --append --file="$layer" --format=gnu --mtime="@$SOURCE_DATE_EPOCH" --owner=$user --group=$user --numeric-owner \
    --directory "$part/data" ./var/lib/kvnode ./var/lib/kvnode-authority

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
"config":{"User":"$user:$user","WorkingDir":"/var/lib/kvnode","Volumes":{"/var/lib/kvnode":{}},"StopSignal":"SIGTERM",
"ExposedPorts":{"8080/tcp":{},"7946/tcp":{},"7947/udp":{}},"Env":["PATH=/usr/bin","MIMALLOC_PURGE_DELAY=30000",
"KVCTL_ENDPOINT=https://localhost:8080","KVCTL_CA_FILE=/var/lib/kvnode/credentials/ca.pem",
"KVCTL_TOKEN_FILE=/var/lib/kvnode/credentials/admin.token"],
"Entrypoint":["/usr/bin/kvnode"],"Cmd":["--container"],
"Labels":{"org.opencontainers.image.title":"kvnode","org.opencontainers.image.version":"$version",
"org.opencontainers.image.licenses":"MIT OR Apache-2.0"}},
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
