# shellcheck shell=bash
# Functions that install programs in $dir without changing the system.
: "${dir:?}"

# The mirror that this machine uses has all releases.
# shellcheck disable=SC2016  # apt expands these placeholders
mirror=$(apt-get indextargets --format '$(SITE)|$(RELEASE)' 'Created-By: Packages' |
  awk -F'|' '$2 !~ /security/ { print $1; exit }')
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

fetch() { # RELEASE PACKAGE...: download packages of a release, and unpack them in DIR/RELEASE
  local release=$1 root=$dir/$1 apt stamp
  shift
  stamp="$root/.$(printf '%s-' "$@")kept"
  [ -e "$stamp" ] && return
  apt=$(mktemp -d)
  mkdir -p "$apt/lists/partial" "$apt/cache/archives/partial" "$apt/etc" "$root/packages"
  echo "deb [signed-by=$keyring] $mirror $release main" >"$apt/etc/sources.list"
  local options=(
    -o "Dir::State::Lists=$apt/lists" -o "Dir::Cache=$apt/cache" -o Dir::State::Status=/dev/null
    -o "Dir::Etc::SourceList=$apt/etc/sources.list" -o Dir::Etc::SourceParts=/dev/null
    -o APT::Sandbox::User=root -o Acquire::Retries=3 -o APT::Architecture=amd64
  )
  apt-get "${options[@]}" -qq update
  (cd "$apt" && apt-get "${options[@]}" -qq download "$@")
  for package in "$apt"/*.deb; do dpkg-deb -x "$package" "$root"; done
  mv "$apt"/*.deb "$root/packages"
  rm -rf "$apt"
  touch "$stamp"
}

fetch_conda() { # NAME PACKAGE: install a package from conda-forge in DIR/conda/NAME
  local prefix=$dir/conda/$1
  [ -e "$prefix/.done" ] && return
  rm -rf "$prefix"
  # --quiet would hide errors too.
  micromamba create --yes --log-level error --prefix "$prefix" --override-channels \
    --channel conda-forge "$2" >/dev/null
  touch "$prefix/.done"
}

fetch_provider() { # NAME VERSION: install a provider for Terraform, and link it in DIR/bin
  local name=terraform-provider-$1
  fetch_conda "$name-$2" "$name=$2"
  ln -sfn "$dir/conda/$name-$2"/plugins/*/*/*/*/linux_*/"$name"_v* "$dir/bin/$name"
}

command_for() { # NAME COMMAND...: create DIR/bin/NAME, which runs COMMAND with its arguments
  local name=$1
  shift
  printf '#!/bin/sh\nexec env %s "$@"\n' "$*" >"$dir/bin/$name"
  chmod 0755 "$dir/bin/$name"
}

fetch_go() { # set $go to a Go that is new enough for the go.mod files of the tests
  export GOTOOLCHAIN=local GOFLAGS=-mod=readonly CGO_ENABLED=0
  fetch forky golang-1.27-go golang-1.27-src
  go=$dir/forky/usr/lib/go-1.27/bin/go
}

build_tool() { # FOLDER MODULE: after fetch_go, build the tool of its go.mod, from MODULE
  local version name
  version=$(awk -v module="$2" '$1 == module { print substr($2, 2) }' "$1/go.mod")
  name=$(basename "$("$go" -C "$1" list tool)")
  if [ ! -e "$dir/$name-$version" ]; then
    "$go" -C "$1" build -trimpath -ldflags='-s -w' -o "$dir/$name.new" tool
    mv "$dir/$name.new" "$dir/$name-$version"
  fi
  ln -sfn "$dir/$name-$version" "$dir/bin/$name"
}
