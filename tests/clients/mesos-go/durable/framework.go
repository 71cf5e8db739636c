package main

import (
	"fmt"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// Short tasks under way at the same time.
	shortsAtOnce = 6
	// Without news for so long a task that should have ended is asked for again.
	silence = 4 * time.Second

	taskCPUs = 0.1
	taskMem  = 32
)

// master is what the framework asks of either API. Calls return whether the master said that it accepted; false may mean
// unknown, and over libprocess always does.
type master interface {
	connected() bool
	launch(o offer, tasks []launch) bool
	decline(o offer) bool
	revive() bool
	kill(taskID string) bool
	reconcile(taskIDs []string) bool
	acknowledge(u update) bool
	// stop ends the connection; the framework is torn down unless it is to be taken up again.
	stop(failover bool)
}

type offer struct {
	id, agentID string
	cpus, mem   float64
}

type launch struct{ id, command string }

type update struct {
	taskID, agentID, state, reason, source, message string
	// Empty if nobody waits for an acknowledgement.
	uuid []byte
}

type task struct {
	kind  string // long or short
	state string // the latest one, empty until the first update
	over  bool   // nothing more is expected of it
	heard time.Time
}

type framework struct {
	options options
	journal *journal
	master  master

	mu    sync.Mutex
	id    string
	tasks map[string]*task
	next  int
}

var terminal = map[string]bool{
	"TASK_FINISHED": true, "TASK_FAILED": true, "TASK_KILLED": true, "TASK_ERROR": true,
	"TASK_LOST": true, "TASK_DROPPED": true, "TASK_GONE": true, "TASK_GONE_BY_OPERATOR": true,
}

// newFramework takes up where an earlier process stopped: same framework id, same tasks.
func newFramework(o options) (*framework, error) {
	f := &framework{options: o, tasks: map[string]*task{}}
	if err := earlier(o.events, f.restore); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(o.events, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	f.journal = &journal{file: file}
	return f, err
}

func (f *framework) restore(record fields) {
	known := f.tasks[record.text("task_id")]
	switch record.text("event") {
	case "subscribed":
		f.id = record.text("framework_id")
	case "launch":
		ids, _ := record["task_ids"].([]interface{})
		for _, id := range ids {
			name := id.(string)
			kind, number, _ := strings.Cut(name, "-")
			if n, err := strconv.Atoi(number); err == nil && n >= f.next {
				f.next = n + 1
			}
			f.tasks[name] = &task{kind: kind, heard: time.Now()}
		}
	case "update":
		if known != nil {
			known.state = record.text("state")
			known.over = known.over || (record["over"] == true && record["uuid"] == nil)
		}
	case "ack":
		// What was not acknowledged for certain is asked for again.
		if known != nil && record["accepted"] == true && terminal[record.text("state")] {
			known.over = true
		}
	}
}

// What the connections tell.

func (f *framework) subscribed(id, leader string, first bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.id = id
	f.journal.write("subscribed", fields{"framework_id": id, "master": leader, "first": first})
	f.reconcile(func(t *task) bool { return !t.over })
}

func (f *framework) offered(offers []offer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, o := range offers {
		f.use(o)
	}
}

func (f *framework) updated(u update) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// These updates only repeat a state; the one that has to be acknowledged is yet to come.
	repeats := u.reason == "REASON_RECONCILIATION" || u.reason == "REASON_AGENT_REREGISTERED"
	isFinal := len(u.uuid) > 0 || !repeats
	// A task that nobody knows never started: the launch was lost before anybody promised anything.
	over := terminal[u.state] && isFinal || repeats && u.state == "TASK_UNKNOWN"
	var uuid interface{}
	if len(u.uuid) > 0 {
		uuid = fmt.Sprintf("%x", u.uuid)
	}
	f.journal.write("update", fields{
		"task_id": u.taskID, "state": u.state, "reason": u.reason, "source": u.source, "message": u.message,
		"agent_id": u.agentID, "uuid": uuid, "over": over,
	})
	known := f.tasks[u.taskID]
	if known == nil {
		known = &task{}
	}
	known.state, known.heard = u.state, time.Now()
	if uuid != nil {
		accepted := f.master.acknowledge(u)
		f.journal.write("ack", fields{"task_id": u.taskID, "state": u.state, "uuid": uuid, "accepted": accepted})
		over = over && accepted
	}
	known.over = known.over || over
}

// failed is the end of the connection for good: the master refused the framework, or somebody took it over.
func (f *framework) failed(message string) { f.journal.write("error", fields{"message": message}) }

// What it does. The lock is held.

func (f *framework) reconcile(isMeant func(*task) bool) {
	ids := []string{}
	for id, t := range f.tasks {
		if isMeant(t) {
			t.heard = time.Now()
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		sort.Strings(ids)
		f.journal.write("reconcile", fields{"task_ids": ids, "accepted": f.master.reconcile(ids)})
	}
}

// use launches what is wanted and fits into the offer.
func (f *framework) use(o offer) {
	underWay := map[string]int{}
	for _, t := range f.tasks {
		if !t.over {
			underWay[t.kind]++
		}
	}
	chosen, cpus, mem := []launch{}, o.cpus, o.mem
	fits := func() bool { return cpus >= taskCPUs && mem >= taskMem }
	take := func(kind string) {
		chosen = append(chosen, f.newTask(kind))
		underWay[kind]++
		cpus, mem = cpus-taskCPUs, mem-taskMem
	}
	// The last long tasks are left to the next agents, so that every agent gets some.
	share := f.options.long / f.options.agents
	if share < 1 {
		share = 1
	}
	for underWay["long"] < f.options.long && len(chosen) < share && fits() {
		take("long")
	}
	for f.options.shorts && underWay["short"] < shortsAtOnce && fits() {
		take("short")
	}
	if len(chosen) == 0 {
		f.master.decline(o)
		return
	}
	ids := []string{}
	for _, l := range chosen {
		ids = append(ids, l.id)
	}
	// Written down before it is sent: whatever becomes of the call, these ids are used.
	f.journal.write("launch", fields{"task_ids": ids, "agent_id": o.agentID, "offer_id": o.id})
	f.journal.write("launched", fields{"task_ids": ids, "accepted": f.master.launch(o, chosen)})
}

func (f *framework) newTask(kind string) launch {
	id := fmt.Sprintf("%s-%d", kind, f.next)
	f.next++
	f.tasks[id] = &task{kind: kind, heard: time.Now()}
	command := fmt.Sprintf(`touch "%s/%s.$$"; `, f.options.pids, id)
	if kind == "long" {
		return launch{id, command + "exec sleep 100000"}
	}
	return launch{id, command + "sleep 0.2"}
}

// askAfterTheSilent asks again for every task that should have been heard of by now.
func (f *framework) askAfterTheSilent() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.master.connected() {
		f.reconcile(func(t *task) bool {
			return !t.over && time.Since(t.heard) > silence && (t.kind == "short" || t.state == "")
		})
	}
}

// command carries out one line of the standard input. It returns false when the framework shall end.
func (f *framework) command(words []string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	argument := ""
	if len(words) > 1 {
		argument = words[1]
	}
	switch words[0] {
	case "launch":
		more, err := strconv.Atoi(argument)
		if err != nil {
			f.failed(err.Error())
		}
		f.options.long += more
		f.master.revive()
	case "shorts":
		f.options.shorts = argument == "on"
		f.journal.write("shorts", fields{"on": f.options.shorts})
	case "kill":
		f.options.long--
		f.journal.write("kill", fields{"task_id": argument, "accepted": f.master.kill(argument)})
	case "stop", "leave":
		f.master.stop(words[0] == "leave")
		return false
	default:
		f.failed("no such command: " + words[0])
	}
	return true
}
