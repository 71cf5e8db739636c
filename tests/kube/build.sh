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
file=$1 package=${2:-.}
if [ "$package" = github.com/flannel-io/flannel ]; then
  # Its UDP backend, which is for debugging, needs cgo. With cgo, the Kubernetes client would be compiled a second time.
  sed '/backend\/udp"/d' "$(go list -f '{{.Dir}}' "$package")/main.go" >"$file.go"
  package=$file.go
fi
set -- -gcflags=all=-dwarf=false
# Nor does it optimise what only passes calls on, or runs once for a command.
for tree in sigs.k8s.io/kustomize k8s.io/kubectl k8s.io/kubernetes/test github.com/aws github.com/osrg \
  k8s.io/client-go/applyconfigurations k8s.io/client-go/informers k8s.io/client-go/kubernetes k8s.io/client-go/listers; do
  set -- "$@" "-gcflags=$tree/...=-dwarf=false -N -l"
done
exec go $verb -trimpath "$@" -ldflags="$flags" -o "$file" "$package"
