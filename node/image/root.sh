#!/usr/bin/env bash
# root.sh PROGRAM DIR [LIBRARIES]: lays out the root file system of Trow's image in DIR, which must not exist or be empty.
#
# LIBRARIES is for a program for arm64 on another machine: a directory with the libraries that it is linked to.
# The Dockerfile beside it and the tests both use this, so the images cannot differ. There is no shell in it:
# the program, the libraries that it is linked to, the public CAs, and who it runs as.
set -euo pipefail
[ $# = 2 ] || [ $# = 3 ] || { sed -n '2s/^# //p' "$0" >&2; exit 2; }
program=$(realpath "$1") root=$(realpath -m "$2") libraries=${3:-/}
mkdir -p "$root"
[ -z "$(ls -A "$root")" ] || { echo "$root is not empty" >&2; exit 1; }
umask 022

mkdir -p "$root/usr/bin" "$root/etc/ssl/certs"
if [ $# = 3 ]; then
    aarch64-linux-gnu-strip -o "$root/usr/bin/trow" "$program"
    linked=$(qemu-aarch64-static -L "$libraries" "$libraries/lib/ld-linux-aarch64.so.1" --list "$program")
else
    strip -o "$root/usr/bin/trow" "$program"
    linked=$(ldd "$program")
fi
chmod 755 "$root/usr/bin/trow"

if grep 'not found' <<< "$linked" >&2; then exit 1; fi
# The image has no ld.so.cache and no LD_LIBRARY_PATH, so every library goes beside the C library, where the loader looks.
system=$(dirname "$(awk '$1 == "libc.so.6" { print $3 }' <<< "$linked")")
while read -r name _ path _; do
    if [[ $name == /* ]]; then
        # The loader, which the program names by its path.
        install -D "$libraries/$name" "$root$name"
    elif [[ $path == /* ]]; then
        install -D "$libraries/$path" "$root$system/$name"
    fi
done <<< "$linked"

certificates=/etc/ssl/certs/ca-certificates.crt
[ -s "$certificates" ] || { echo "$certificates is missing: install ca-certificates" >&2; exit 1; }
cp -L "$certificates" "$root$certificates"

cat > "$root/etc/passwd" << 'END'
root:x:0:0:root:/:/sbin/nologin
trow:x:65532:65532:trow:/data:/sbin/nologin
END
cat > "$root/etc/group" << 'END'
root:x:0:
trow:x:65532:
END
# These two are built into the C library, others would be further files.
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"

# Writable for whoever runs it, where no volume is mounted.
mkdir -m 1777 "$root/data" "$root/tmp"
