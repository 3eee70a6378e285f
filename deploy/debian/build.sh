#!/usr/bin/env bash
# Usage: build.sh FOLDER WHEEL
# Builds the Debian package into a folder, for the release of Debian and the architecture of this machine. Needs dpkg-dev.
# The package has a virtual environment with the locked dependencies, because Debian's are too old or missing.
set -euo pipefail
umask 022
output=$(realpath -m "$1") wheel=$(realpath "$2") checkout=$(realpath "$(dirname "$0")/../..")

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
# dpkg-shlibdeps expects the layout of a source package.
root=$work/debian/raftchaos
prefix=/usr/lib/raftchaos
python=$(basename "$(realpath /usr/bin/python3)") # The compiled modules work only with this minor version.
libraries=$root$prefix/lib/$python/site-packages
mkdir -p "$output" "$libraries" "$root"/{DEBIAN,etc/raftchaos,usr/bin,"$prefix"/bin}

"${PYTHON:-python3}" -m pip --python "/usr/bin/$python" install --quiet --root-user-action ignore --target "$libraries" \
  --no-compile --constraint "$checkout/requirements.lock" "${wheel}[mongodb]"
rm -r "${libraries:?}/bin"
rm "$libraries"/raftchaos-*.dist-info/direct_url.json # It has the path of the wheel on this machine.
find "$libraries" -type d -name tests -prune -exec rm -r {} + # The tests of numpy and others are a sixth of the total.
echo /usr/local/lib/raftchaos > "$libraries/plugins.pth" # The folder for packages that add types of faults.
# With all bytecode in the package, Python writes no file that dpkg does not know.
"/usr/bin/$python" -m compileall -q -j 0 --invalidation-mode unchecked-hash -s "$root" -p / "$libraries"

printf '%s\n' 'home = /usr/bin' 'include-system-site-packages = false' > "$root$prefix/pyvenv.cfg"
ln -s "../../../bin/$python" "$root$prefix/bin/python"
install -m 755 "$checkout/deploy/debian/raftchaos" "$root/usr/bin/"
install -D -m 644 -t "$root/lib/systemd/system" "$checkout/deploy/systemd/raftchaos.service"
install -D -m 644 -t "$root/usr/share/doc/raftchaos" "$checkout/deploy/debian/copyright"
gzip -9 --no-name < "$checkout/CHANGELOG.md" > "$root/usr/share/doc/raftchaos/changelog.gz"
install -m 755 "$checkout"/deploy/debian/{postinst,prerm,postrm} "$root/DEBIAN/"

# The wheels bring some shared libraries of their own, and need the others from Debian.
touch debian/control
mapfile -t shared_objects < <(find "$libraries" -type f \( -name '*.so' -o -name '*.so.*' \))
mapfile -t bundled_folders < <(find "$libraries" -maxdepth 1 -name '*.libs' -printf '-l%p\n')
needed=$(dpkg-shlibdeps -O --warnings=0 "${bundled_folders[@]}" "${shared_objects[@]}")

sed -e "s/@VERSION@/$(basename "$wheel" | cut -d - -f 2)/" -e "s/@ARCHITECTURE@/$(dpkg --print-architecture)/" \
  -e "s/@INSTALLED_SIZE@/$(du -sk "$root" | cut -f 1)/" -e "s/@PYTHON@/$python/" -e "s/@LIBRARIES@/${needed#*=}/" \
  "$checkout/deploy/debian/control" > "$root/DEBIAN/control"
(cd "$root" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
# Debian's default, xz, takes several times as long to pack and to unpack.
dpkg-deb --root-owner-group -Zzstd -z9 --build "$root" "$output"
