# shellcheck shell=bash
# Upgrades and rolls back an installed cluster, in the vocabulary of tests/src/site.sh.
: "${old:?}" "${new:?}" "${release:?}" "${held:?}"

use() { ln -sf "$1" bin/mesoraft; }
versions() { https "$1:5050/raft/status" -u "$(login "$(identity 1 operator)")" | jq -e ".versions | $2"; }
restart() {
  kill "$(pid "$1" "$2")"
  eventually is_gone "$(pid "$1" "$2")"
  start "$1" "$2"
  eventually "https $1:$3/health -f && mesoraft status"
}
# roll_out BINARY AGENT...
roll_out() {
  use "$1"
  for n in 1 2 3; do restart "$n" master 5050; done
  for n in "${@:2}"; do restart "$n" agent 5051; done
  eventually has_agents $(($# - 1))
}
# Each kind of identity works, whichever release has issued it.
serves() {
  eventually 'mesoraft tasks logs web | grep serving'
  as shop run --role=web -- echo sold | grep -x sold
  as laptop members list
}

use "$old"
mesoraft --version | grep -F "$release"
on 1 init
masters=$(token master) agents=$(token agent)
for n in 2 3; do on $n join --agent=false "$masters"; done
token framework shop --roles=web --users="$(id -un)" --dir=shop
token operator laptop --dir=laptop
start_task
mesoraft members hold-version

roll_out "$new" 1
serves
# A playbook repeats its commands with the new binary.
on 1 init
on 2 join --agent=false "$masters"
on 4 join "$agents"
mesoraft identities renew --tls_dir=shop
for n in 1 2 3; do versions $n ".cluster == $held"; done

for file in 4/etc/mesoraft/*.installed; do
  cat "$file" "${file%.installed}" >merged
  cp merged "${file%.installed}"
done
roll_out "$old" 1 4
serves
on 5 join "$agents"

roll_out "$new" 1 4 5
mesoraft members release-version
for n in 1 2 3; do eventually "versions $n '.cluster == .supported'"; done
serves
on 6 join "$agents"
has_agents 4
finish_task
