#!/bin/sh
# Builds the control plane (or another program of this module) into a file: build.sh FILE [PACKAGE]
# The first build takes minutes; Go's own cache sees to it that a second one compiles nothing.
set -eu
cd "$(dirname "$0")"
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
minor=${version#v1.}
set_version="-X k8s.io/component-base/version"
flags="-s -w $set_version.gitVersion=$version $set_version.gitMajor=1 $set_version.gitMinor=${minor%%.*}"
# The compiler is spared what nobody has a use for: debugging data that the linker drops, and thrift with memory.
export CGO_ENABLED=0 GOGC=400 GOMEMLIMIT=3GiB
case "${2:-.}" in
  *conformance) verb="test -c -vet=off" ;;
  *) verb=build ;;
esac
exec go $verb -trimpath -gcflags=all=-dwarf=false -ldflags="$flags" -o "$1" "${2:-.}"
