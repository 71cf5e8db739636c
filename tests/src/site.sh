# The vocabulary of a site's scripts. Machine N is the directory N, at the address $NET.N.

# on N init|join ...
on() { local n=$1; shift; mesoraft "$@" --root=$n --ip=$NET.$n --timeout=2mins; }
token() { mesoraft tokens create "$@"; }
# identity N ROLE
identity() { echo $1/etc/mesoraft/identity/$2; }
# as DIRECTORY COMMAND...
as() { local directory=$1; shift; MESORAFT_CONFIG=$directory/config.toml mesoraft "$@"; }
# pid|stop|start N SERVICE
pid() { cat $1/run/mesoraft-$2.pid; }
is_gone() { ! grep -qs '^State:.[^Z]' /proc/$1/task/*/status; }
stop() { kill -9 $(pid $1 $2); eventually is_gone $(pid $1 $2); }
start() {
  (set -a; . $1/etc/mesoraft/$2; exec mesoraft ${2/-/ }) >>$1/var/log/mesoraft-$2.log 2>&1 &
  echo $! >$1/run/mesoraft-$2.pid
}

# A command or a pipeline in quotes.
eventually() {
  local - deadline=$((SECONDS + 120))
  set +x
  until eval "$*" >.attempt 2>&1; do
    ((SECONDS < deadline)) || { cat .attempt >&2; return 1; }
    sleep 0.3
  done
}
# fails_with PATTERN COMMAND...
fails_with() {
  local pattern=$1 output
  shift
  if output=$("$@" 2>&1); then return 1; fi
  grep -E -- "$pattern" <<<"$output"
}
# absent PATTERN FILE...
absent() { local status=0; grep -rlF -- "$@" || status=$?; test $status = 1; }

secret() { cut -d ' ' -f 2 $1/credential; }
login() { tr ' ' : <$1/credential; }
# https N:PORT/PATH OPTION...
https() { curl -sS --noproxy '*' --cacert ${MESORAFT_CONFIG%/*}/ca.pem "https://$NET.$1" "${@:2}"; }
code() { https "$@" -o /dev/null -w '%{http_code}'; }
leader() { https $1:5050/redirect -o /dev/null -w '%{redirect_url}' | grep -oP '\d+(?=:5050)'; }
has_agents() { test $(mesoraft agents list | grep -cw active) = $1; }

# Starts a task that runs until finish_task, which checks that it has been undisturbed.
start_task() {
  local task="echo \$\$ >>$PWD/began; echo serving; until [ -e $PWD/go ]; do sleep 0.5; done"
  (mesoraft run --name=web --command="$task" "$@" && touch finished) >task.log 2>&1 &
  eventually 'grep TASK_RUNNING task.log && test -s began'
}
finish_task() {
  kill -0 $(cat began)
  touch go
  eventually 'cat task.log; test -e finished'
  test $(wc -l <began) = 1
}

# agent_id N
agent_id() { mesoraft api /slaves | python3 -c 'import json, sys
print(*(it["id"] for it in json.load(sys.stdin)["slaves"] if it["active"] and f"@{sys.argv[1]}:" in it["pid"]))' $NET.$1 | grep .; }
# identity_id N ROLE
identity_id() { grep -m 1 -oP '(?<="id": ")\w+' $(identity $1 $2)/identity.json; }
# node_id N
node_id() { grep -oP '^MESOS_NODE_ID=\K\d+' $1/etc/mesoraft/master.installed; }
# readdress N SERVICE M: edits the settings for the address of machine M.
readdress() { echo MESOS_IP=$NET.$3 >>$1/etc/mesoraft/$2; }
# clone N M: copies machine N as an image would, with its address in the settings.
clone() { cp -a $1 $2; rm -f $2/run/*; sed -i "s|$PWD/$1/|$PWD/$2/|g" $(find $2/etc/mesoraft -maxdepth 1 -type f); }

# Gives the cluster that has been set up so far the site's history. Until then, an upgraded site runs the previous release.
age() {
  local agents masters service file n
  [ $HISTORY != Installed ] || return 0
  agents=$(mesoraft agents list | grep -cw active || true)
  masters=$(ls ?/run/mesoraft-master.pid | cut -c 1)
  if [ $HISTORY = Upgraded ]; then
    ln -sf $CURRENT bin/mesoraft
    for service in master kubernetes-manager agent; do
      for n in $(ls ?/run/mesoraft-$service.pid | cut -c 1); do
        mesoraft after-upgrade --root=$n
        # As configuration management would, keep only the operator's own lines.
        file=$n/etc/mesoraft/$service
        { grep -vxFf $file.installed $file || true; grep ^MESOS_TLS_DIR= $file; } >own; cp own $file
        stop $n $service; start $n $service
        eventually "grep -qz MESOS_WORK_DIR /proc/$(pid $n $service)/environ && mesoraft tokens list"
      done
    done
  else
    mesoraft snapshot save .backup
    for n in $masters; do stop $n master; done
    rm -r 1/var/lib/mesoraft/replicated_log
    on 1 init --restore=.backup --secrets_key=1/etc/mesoraft/secrets.key
    for n in ${masters#1}; do on $n join $(token master); done
  fi
  eventually "mesoraft tokens list && has_agents $agents"
}
