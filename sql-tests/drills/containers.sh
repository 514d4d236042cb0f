# Stands in for a container engine: the files of the image as a read-only root, its user, and a volume. The drill has a network of
# its own, with nothing but loopback. Container N has the address 127.0.0.N, which takes the place of 0.0.0.0 in its arguments.
if [ -z "${DRILL_HAS_NETWORK:-}" ]; then
    unshare --net --mount true 2>/dev/null || { echo "skipped: only root may make the namespaces of containers" >&2; exit 0; }
    DRILL_HAS_NETWORK=yes exec unshare --net "$0" "$@"
fi
. "$(dirname "$0")/cluster.sh"
needs ip 'Debian: iproute2'
needs jq 'Debian: jq'
ip link set lo up
CONTEXT=image "$root/deploy/oci/build" "$binary"
mkdir -p image/root/{dev,proc,var/lib/meridian}
# The containers share it, so it can stand in for a store of backups.
mkdir -m 1777 tmp
: >image/root/etc/hosts

# Takes the place of the shell that calls it.
contained() { # N, variables and a command as for env
    install -d -o 10001 -g 10001 "volume$1"
    local words=("${@:2}") variables=()
    while [[ ${words[0]} == *=* ]]; do variables+=("${words[0]}") words=("${words[@]:1}"); done
    exec unshare --mount sh -ec 'mount --bind -o ro image/root image/root; mount -t proc proc image/root/proc
                                 mount --rbind /dev image/root/dev; mount --bind tmp image/root/tmp
                                 mount --bind "$0" "image/root$1"; shift; exec "$@"' "volume$1" "${volume_at:-/var/lib/meridian}" \
        env -i PATH=/usr/bin "${variables[@]}" "$(command -v chroot)" --userspec=10001:10001 image/root "${words[@]//0.0.0.0/127.0.0.$1}"
}
# From now on the name leads to that container.
name() { sed -i "/ $1\$/d" image/root/etc/hosts && echo "127.0.0.$2 $1" >>image/root/etc/hosts; }
