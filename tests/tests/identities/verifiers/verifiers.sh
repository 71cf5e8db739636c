# shellcheck shell=bash
# Extends the vocabulary of a site's scripts. The directory `copies` holds the copies of ca.pem that clients have made,
# and `limited` those of a CA that allows no intermediate, with which Go cannot follow a rotation.

clients=$CARGO_MANIFEST_DIR/tests/identities/verifiers
mkdir copies limited
shopt -s nullglob

# Each takes HOST PORT CA_FILE..., and prints a line for each file.
with_go() { bin/handshake "$@"; }
with_java() { java -XX:TieredStopAtLevel=1 -cp bin Handshake "$@"; }
with_python() { python3 "$clients/handshake.py" "$@"; }
with_openssl() {
  local file output
  for file in "${@:3}"; do
    if output=$(openssl s_client -brief -connect "$1:$2" -verify_ip "$1" -x509_strict -verify_return_error \
      -CAfile "$file" </dev/null 2>&1); then output=ok; fi
    echo "$file ${output//$'\n'/ }"
  done
}

# accept VERIFIER CA_FILE...: it accepts the master of machine 1 with each file.
accept() { diff <(printf '%s ok\n' "${@:2}") <("with_$1" "$NET.1" 5050 "${@:2}") >&2; }

all_accept() {
  local verifier
  accept go copies/*
  for verifier in java python openssl; do accept $verifier copies/* limited/*; done
}

# copy NAME: saves what a client gets now.
copy() { cp "$(identity 1 master)/ca.pem" "copies/$1"; }

serves_bridges() {
  test "$(openssl s_client -showcerts -connect "$NET.1:5050" </dev/null | grep -c 'BEGIN CERT')" = $(($1 + 1))
}

# rotate N: rotation N, which waits for the framework in `shop`, so that the verifiers also see its middle.
rotate() {
  mesoraft identities rotate >progress &
  local rotation=$!
  eventually serves_bridges "$1"
  copy "during-$1"
  test "$(grep -c 'BEGIN CERT' "copies/during-$1")" = 2
  all_accept
  mesoraft identities renew --tls_dir=shop
  wait $rotation
  grep "rotation $1 is complete" progress
  eventually "copy after-$1; test \$(grep -c 'BEGIN CERT' copies/after-$1) = 1"
  all_accept
}
