#!/bin/sh
# Lays out the official downloads in DIR/mirror: mirror.sh DIR. DIR has etcd, etcdutl and perhaps kube from build.sh.
set -eu
cd "$1"
arch=$(go env GOARCH)

# release VERSION SOURCE: a % in SOURCE stands for the program's name. These checksum files have no name and no newline.
release() {
  folder=mirror/dl.k8s.io/release/v$1/bin/linux/$arch
  mkdir -p "$folder"
  for name in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl; do
    ln -f "$(echo "$2" | sed "s/%/$name/")" "$folder/$name"
    printf %.64s "$(openssl sha256 -r "$folder/$name")" >"$folder/$name.sha256"
  done
}

# archive FOLDER NAME CHECKSUMS TAR-ARGUMENTS...
archive() {
  folder=mirror/github.com/$1 name=$2 checksums=$3
  shift 3
  [ ! -s "$folder/$checksums" ] || return 0
  mkdir -p "$folder"
  tar -I 'gzip -1' -cf "$folder/$name" "$@"
  (cd "$folder" && sha256sum "$name" >"$checksums")
}

[ ! -e kube ] || release "$(./kube kubelet --version | sed 's/.* v//')" kube
# Two consecutive minor versions for upgrades, without compiling them.
for version in 1.33.4 1.34.3; do
  [ ! -s "mirror/dl.k8s.io/release/v$version/bin/linux/$arch/kubectl.sha256" ] || continue
  micromamba create --quiet --yes --channel=conda-forge --prefix "$PWD/conda" "kubernetes-server=$version" \
    "kubernetes-node=$version" "kubernetes-client=$version"
  release $version conda/bin/%
  rm -r conda
done
ln -f "mirror/dl.k8s.io/release/v$version/bin/linux/$arch/kubectl" kubectl

# The versions are those of kubernetes/manager/src/programs/layout.rs. The plugins are Debian's, which are older.
etcd=etcd-v3.6.8-linux-$arch cni=cni-plugins-linux-$arch-v1.9.1.tgz
archive etcd-io/etcd/releases/download/v3.6.8 "$etcd.tar.gz" SHA256SUMS --transform "s,^,$etcd/," etcd etcdutl
archive containernetworking/plugins/releases/download/v1.9.1 "$cni" "$cni.sha256" -C /usr/lib/cni .

# The version is that of kubernetes/manager/src/programs/definitions.rs.
gateway=mirror/raw.githubusercontent.com/kubernetes-sigs/gateway-api/v1.5.1/config/crd/standard
go mod download sigs.k8s.io/gateway-api@v1.5.1
install -D -m 644 -t "$gateway" "$(go env GOMODCACHE)"/sigs.k8s.io/gateway-api@v1.5.1/config/crd/standard/*
