# Stands in for Proxmox VE's qm, pct, pvesm and pvesr: $1 is the name. It accepts only what Proxmox VE's own migration
# sends, and like that import does not check a stream's length. A step waits while /run/hold-STEP exists.
set -eu
echo "$*" >> /run/stand-in.log
step() { while test -e "/run/hold-$1"; do touch /run/held; sleep 0.1; done; }
refuse() { echo "$1" >&2; exit 255; }

import() {
    test "$3 $4 $6 $#" = "- -with-snapshots -allow-rename 7" || refuse "400 too many arguments"
    case "$2 $5" in "raw+size 0" | "tar+size 0" | "qcow2+size 1") ;; *) refuse "format $2 is not available" ;; esac
    name=${1#local:}
    if test -e "/var/lib/vz/images/$name"; then
        test "$7" = 1 || refuse "file '$name' already exists"
        name=$(echo "$name" | sed 's/disk-/disk-1/')
    fi
    path=/var/lib/vz/images/$name
    test "$(dd bs=8 count=1 iflag=fullblock status=none | wc -c)" = 8 || refuse "no size found in header"
    mkdir -p "${path%/*}"
    case $name in *disk-1.*) step import ;; esac
    if test "$2" = tar+size; then mkdir "$path"; tar -xp --numeric-owner -C "$path" || true; else cat > "$path"; fi
    case $name in *disk-1.*) step imported ;; esac
    echo "successfully imported 'local:$name'"
}

case "$1 $2 $#" in
"pvesm import 1"[13])
    case "$4 ${10} ${11} ${12-} ${13-}" in
    *fs" -allow-rename 1 -delete-snapshot __migration__" | "zfs -allow-rename 0  " | "zfs -allow-rename 0 -base "*) ;;
    *) refuse "400 unknown option" ;;
    esac
    shift; exec /usr/bin/pvesm "$@" ;;
"pvesr prepare-local-job "* | "pvesr finalize-local-job "* | "pvesr set-state 4") shift; exec /usr/bin/pvesr "$@" ;;
"pvesm import "*) shift 2; import "$@" ;;
"pvesm free 3") step free; exec /usr/bin/pvesm free "$3" ;;
"qm unlock 3" | "pct unlock 3" | "qm start 3" | "pct start 3") step "$2"; "/usr/bin/$1" "$2" "$3" || exit 255 ;;
*) refuse "400 too many arguments" ;;
esac
