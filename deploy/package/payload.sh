#!/usr/bin/env bash
# Usage: payload.sh ROOT WHEEL|CHECKOUT
# Builds the files of the .deb, the .rpm and the image, for this machine's architecture. Needs micromamba and binutils, but no Python.
# The tree has its own CPython and the locked wheels, so that one build runs on every distribution with glibc 2.28.
set -euo pipefail
umask 022
root=$(realpath -m "$1") project=$(realpath "$2") sources=$(realpath "$(dirname "$0")")
checkout=$(realpath "$sources/../..")
machine=$(uname -m)
glibc_minor=28
prefix=/usr/lib/raftchaos
home=$root$prefix

for need in micromamba:micromamba readelf:binutils; do
  command -v "${need%%:*}" > /dev/null || { echo "found no ${need%%:*}; install ${need#*:}" >&2; exit 1; }
done
[ -e "$sources/python-$machine.lock" ] || { echo "no Python is pinned for $machine; install raftchaos with pip" >&2; exit 1; }
[ ! -e "$root" ] || { echo "$root exists already" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
environments=$work/environments

python() { "$home/bin/python" -I -B "$@"; }
# The tree is not at its prefix yet, so its OpenSSL has to be told where this machine's TLS roots are.
pip() { SSL_CERT_DIR=${SSL_CERT_DIR:-/etc/ssl/certs} python -m pip --quiet --disable-pip-version-check "$@"; }

# Installs the pins on standard input into a new conda environment with the given name.
create_environment() {
  # Python finds its own files, but the paths of OpenSSL's roots and of the time zones are compiled in.
  xargs micromamba create --quiet --yes --no-deps --always-copy --no-pyc --prefix "$environments/$1" --relocate-prefix $prefix \
    --override-channels --channel conda-forge
}

install_python() {
  # lock-python.sh says why SQLite is resolved on its own.
  grep ^libsqlite= "$sources/python-$machine.lock" | create_environment sqlite
  grep -v ^libsqlite= "$sources/python-$machine.lock" | create_environment python
  local conda=$environments/python
  interpreter=$(basename "$(realpath "$conda/bin/python")")
  stdlib=$home/lib/$interpreter
  libraries=$stdlib/site-packages
  mkdir -p "$home"/{bin,lib}
  mv "$conda/bin/$interpreter" "$home/bin/"
  ln -s "$interpreter" "$home/bin/python"
  mv "$conda/lib/$interpreter" "$home/lib/"
  rm -rf "$stdlib"/{test,idlelib,tkinter,turtledemo,turtle.py,ensurepip,curses,config-*,*.orig,site-packages/conda-site.pth}
  rm "$stdlib"/lib-dynload/{_tkinter,_curses,readline,_uuid,_test,_ctypes_test,xx,_xx}*
  for name in $(readelf --dynamic "$stdlib"/lib-dynload/*.so | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' | sort -u); do
    find "$environments"/*/lib -maxdepth 1 -name "$name" -exec cp --dereference {} "$home/lib/" ';'
  done
  strip --strip-unneeded "$home/bin/$interpreter" "$stdlib"/lib-dynload/*.so "$home"/lib/*.so.*

  # The TLS roots and the time zones are the host's, so that they follow its updates and its administrator.
  # Each format adds the link to the bundle of roots, whose path depends on the distribution.
  mkdir "$home"/{ssl,share}
  ln -s /etc/ssl/certs "$home/ssl/certs"
  ln -s /usr/share/zoneinfo "$home/share/zoneinfo"
}

install_wheels() {
  # By default, pip would take wheels for the glibc of this machine.
  local platforms=(--platform "manylinux2014_$machine")
  for minor in $(seq 17 $glibc_minor); do platforms+=(--platform "manylinux_2_${minor}_$machine"); done
  # PySyncObj is pure Python, but is published only as source.
  pip wheel --no-deps --wheel-dir "$work/wheels" --constraint "$checkout/requirements.lock" pysyncobj "$project"
  pip install --root-user-action ignore --target "$libraries" --no-compile --only-binary :all: "${platforms[@]}" \
    --find-links "$work/wheels" --constraint "$checkout/requirements.lock" "$(echo "$work"/wheels/raftchaos-*.whl)[mongodb]"
  rm -r "${libraries:?}/bin"
  rm -f "$libraries"/*.dist-info/direct_url.json                 # It has a path of the machine that built the wheel.
  find "$libraries" -type d -name tests -prune -exec rm -r {} + # The tests of numpy and others are a sixth of the total.
  find "$libraries" -type f \( -name '*.[ach]' -o -name '*.pyx' -o -name '*.pxd' \) -delete
}

install_other_files() {
  # The folder for packages that add types of faults. With a .pth file, Python would warn at every start if it is missing.
  echo 'import sys; sys.path.append("/usr/local/lib/raftchaos")' > "$libraries/sitecustomize.py"
  install -d "$root/etc/raftchaos"
  install -D -m 755 -t "$root/usr/bin" "$sources/raftchaos"
  install -D -m 644 -t "$root/usr/lib/systemd/system" "$checkout/deploy/systemd/raftchaos.service"
  install -D -m 644 -t "$root/usr/share/doc/raftchaos" "$sources/copyright"
  gzip -9 --no-name < "$checkout/CHANGELOG.md" > "$root/usr/share/doc/raftchaos/changelog.gz"
}

install_python
install_wheels
python "$sources/licenses.py" "$environments" "$libraries" "$home/licenses"
python "$sources/linkage.py" "$home" "2.$glibc_minor"
install_other_files
# With all bytecode in the package, Python writes no file that the package manager does not know.
find "$home" -name __pycache__ -prune -exec rm -r {} +
python -m compileall -q -j 0 --invalidation-mode unchecked-hash -s "$root" -p / "$stdlib"
chmod -R u+w,go-w,a+rX,a-s "$root"
python -c 'import bson, raftchaos.cli.main, sqlite3, ssl, statsmodels.tsa.api, uvloop'
