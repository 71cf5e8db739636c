# shellcheck shell=bash disable=SC2086,SC2046,SC2016
# Machine 9 is Apache's master. Agent 4 and the driver `strict` have TLS with their own CA, and credentials. Agent 5 and the
# driver `bare` have neither. Each program reads its variables from NAME.env.

# spawn NAME COMMAND...: replaces the process of that name.
spawn() {
  local name=$1
  shift
  halt $name
  mkdir -p $name/var/log
  env $(cat $name.env) "$@" >>$name/var/log/apache.log 2>&1 &
  echo $! >$name.pid
}
halt() { if [ -e $1.pid ]; then kill -9 $(cat $1.pid); eventually is_gone $(cat $1.pid); rm $1.pid; fi; }
# agent N FLAG...
agent() {
  local n=$1 own=$PWD/$1
  shift
  spawn $n "$APACHE/mesos.py" agent --ip=$NET.$n --port=5051 --hostname=agent$n --master=$MASTER --work_dir=$own/work \
    --launcher=posix --isolation=posix/cpu,posix/mem --systemd_enable_support=false --resources='cpus:4;mem:1024' \
    --runtime_dir=$own/run --fetcher_cache_dir=$own/cache --docker_store_dir=$own/docker --executor_reregistration_timeout=5secs \
    --executor_environment_variables="{\"PATH\": \"/usr/bin:/bin\", \"LIBPROCESS_SSL_ENABLED\": \"$((n == 4))\"}" "$@"
}
# driver NAME N [CREDENTIAL]
driver() {
  local info="{\"name\": \"$1\", \"user\": \"root\", \"checkpoint\": true, \"failover_timeout\": 86400}"
  spawn $1 env LIBPROCESS_IP=$NET.$2 "$APACHE/driver.py" $MASTER $1 "$info" ${3:-}
}
# Each driver launches a task on each agent, and all earlier tasks still have their processes.
launch() {
  local name n
  for name in strict bare; do for n in 4 5; do
    echo "{\"hostname\": \"agent$n\", \"executor\": {\"executor_id\": {\"value\": \"$1\"},
      \"command\": {\"value\": \"exec '$APACHE/executor.py' $PWD/executors\"}}}" >$name/$1-$n.task
  done; done
  for name in strict bare; do for n in 4 5; do
    eventually "grep 'update $1-$n TASK_RUNNING' $name/var/log/apache.log"
  done; done
  kill -0 $(cat executors)
  test $(cat {strict,bare}/var/log/apache.log | grep -E '^(update|lost|error) ' | grep -vc TASK_RUNNING) = 0
}
plain() { curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "http://$NET.$1" "${@:2}"; }
fail_over() {
  local former
  former=$(leader 1)
  stop $former master
  eventually has_agents 2
  start $former master
  eventually mesoraft status
}
serial() { openssl s_client -connect $NET.$1 </dev/null 2>/dev/null | openssl x509 -noout -serial; }

mesoraft certs init
for name in 9 4 strict; do
  mesoraft certs issue agent $name --hosts=$NET.9,$NET.4,$NET.6
  printf 'LIBPROCESS_SSL_%s\n' ENABLED=true CERT_FILE=$PWD/pki/$name/cert.pem KEY_FILE=$PWD/pki/$name/key.pem \
    CA_FILE=$PWD/pki/$name/ca.pem VERIFY_SERVER_CERT=true VERIFY_IPADD=true >$name.env
done
echo LIBPROCESS_SSL_SUPPORT_DOWNGRADE=true >>9.env
touch 5.env bare.env
echo '{"principal": "agents", "secret": "a"}' >agents.json
echo 'strict s' >strict.credential
echo 'ops o' >ops.credential
echo '{"credentials": [{"principal": "agents", "secret": "a"}, {"principal": "strict", "secret": "s"},
  {"principal": "ops", "secret": "o"}]}' >credentials.json
echo '{"teardown_frameworks": [{"principals": {"type": "ANY"}, "framework_principals": {"type": "NONE"}}]}' >acls.json
spawn 9 "$APACHE/mesos.py" master --ip=$NET.9 --port=5050 --work_dir=$PWD/9/work --registry=in_memory --cluster=prod \
  --credentials=$PWD/credentials.json --acls=$PWD/acls.json --authenticate_http_readwrite=true
eventually "plain 9:5050/health | grep 200"
MASTER=$NET.9:5050
agent 4 --credential=$PWD/agents.json
agent 5
driver strict 6 strict.credential
driver bare 7
launch old

mesoraft import --from=https://$MASTER --ssl_ca_file=pki/ca.pem --credential=ops.credential --to=state.json
fails_with 'the former masters have --credentials' on 1 init --import=state.json
init=(on 1 init --import=state.json --credentials=credentials.json --acls=acls.json)
"${init[@]}"
on 2 join --agent=false $(token master)
fails_with 'agent4.* is not connected to these masters' mesoraft migration finish
# What the old master has required or denied stays so, and its principals cannot get identities.
test $(plain 1:5050/state -L) = 200
test $(plain 1:5050/api/v1 -d {}) = 401
fails_with 'may do everything' token master --credential=ops.credential

halt 9
MASTER=zk://$NET.1:2181,$NET.2:2181,$NET.3:2181/mesos
for name in 4 strict; do cat $(identity 1 master)/ca.pem >>pki/$name/ca.pem; done
agent 4 --credential=$PWD/agents.json
eventually has_agents 1
# In the middle: a further master, and a repeated command.
on 3 join --agent=false $(token master)
"${init[@]}"
fails_with 'did not begin with these files' on 1 init --import=state.json --credentials=ops.credential --acls=acls.json
agent 5
eventually mesoraft import --from=state.json --compare=$NET.1:5050 --tls_dir=$(identity 1 operator) \
  --credential=$(identity 1 operator)/credential
driver strict 6 strict.credential
driver bare 7
launch moved
test $(plain 1:5050/teardown -L --location-trusted -u ops:o -d frameworkId=$(cat bare/id)) = 403
fail_over
for n in 1 2 3; do stop $n master; done
for n in 1 2 3; do start $n master; done
launch restarted

eventually 'mesoraft status 2>findings && test $(grep -cE "the (agent|framework) .*(plain text|no certificate)" findings) = 4'
grep 'agent4.* has no certificate from this cluster.* neither an identity nor ACLs' findings
grep 'strict.* has no certificate from this cluster.* neither an identity nor ACLs' findings
grep 'agent5.* uses plain text.* does not authenticate' findings
grep 'bare.* uses plain text.* does not authenticate' findings
grep 'do not enforce --authenticate_agents' findings
fails_with 'could lock out' mesoraft migration finish

for n in 4 5; do
  mesoraft join --dir=$n/identity --ip=$NET.$n $(token agent)
  cp $n/identity/libprocess.env $n.env
  agent $n --credential=$PWD/$n/identity/credential.json
done
n=6
for name in strict bare; do
  eventually "fails_with 'framework .$name' mesoraft migration finish"
  token framework $name --users=root --addresses=$NET.$n --dir=$name/identity
  cp $name/identity/libprocess.env $name.env
  driver $name $((n++)) $name/identity/credential
done
launch secured

# It also reaches a master that is down, and outlasts repeated commands and a replay of the log.
follower=$(($(leader 1) % 3 + 1))
stop $follower master
mesoraft migration finish
start $follower master
mesoraft migration finish
"${init[@]}"
for n in 1 2 3; do
  eventually "plain $n:5050/state | grep 426"
  test $(code $n:5050/state) = 401
  eventually test ! -e $n/var/lib/mesoraft/migration.json
done
test $(code $(leader 1):5050/flags -u ops:o) = 403
fail_over
mesoraft status 2>findings
absent migration findings
launch finished

# A renewal of the masters' certificates, and of an agent's, which takes effect with its restart.
serial 2:5050 >former
serial 4:5051 >>former
on 1 init --names=masters.example
eventually 'serial 2:5050 | grep -vFf former'
sed -i 's/"renew_at": [0-9]*/"renew_at": 1/' 4/identity/identity.json
mesoraft identities renew --tls_dir=4/identity
agent 4 --credential=$PWD/4/identity/credential.json
eventually 'serial 4:5051 | grep -vFf former'
launch renewed

mesoraft identities rotate >progress &
rotation=$!
eventually 'grep waiting progress'
for name in 4 5 strict bare; do mesoraft identities renew --tls_dir=$name/identity; done
driver strict 6 strict/identity/credential
driver bare 7 bare/identity/credential
for n in 4 5; do
  eventually "tail -n 1 progress | grep 'agent@$NET.$n.*restart' && ! tail -n 1 progress | grep -E 'strict|bare|master@'"
  agent $n --credential=$PWD/$n/identity/credential.json
done
wait $rotation
fail_over
launch rotated
test $(mesoraft tasks list | grep -cw running) = 28
test $(wc -l <executors) = 28
