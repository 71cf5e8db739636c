// Command durable is a framework on mesos-go that keeps long tasks running and a stream of short ones going, and writes
// down everything it sees: the twin of tests/frameworks/durable.py, with the same options, journal and commands.
//
//	durable -api v0|v1 -masters H:P,H:P -events FILE -pids DIR [options]
//
// v0 is the libprocess driver that Mesos frameworks had before the HTTP API, v1 the HTTP API with protobuf. To a v0 driver
// -masters can also be zk://H:P,H:P/mesos.
package main

import (
	"bufio"
	"flag"
	"log"
	"os"
	"strings"
	"time"
)

type options struct {
	api, masters, events, pids, name string
	ip                               string
	long, agents                     int
	shorts                           bool
	failoverTimeout                  float64
	access                           access
}

func main() {
	var o options
	flag.StringVar(&o.api, "api", "v0", "v0 (libprocess) or v1 (HTTP)")
	flag.StringVar(&o.masters, "masters", "", "addresses of all masters, separated by commas")
	flag.StringVar(&o.events, "events", "", "the journal")
	flag.StringVar(&o.pids, "pids", "", "folder in which each start of a task leaves a file")
	flag.StringVar(&o.name, "name", "durable", "name of the framework")
	flag.StringVar(&o.ip, "ip", "127.0.0.1", "address of the driver (v0)")
	flag.IntVar(&o.long, "long", 0, "long tasks to keep running")
	flag.IntVar(&o.agents, "agents", 3, "agents to spread the long tasks over")
	flag.BoolVar(&o.shorts, "shorts", false, "keep a stream of short tasks going")
	flag.Float64Var(&o.failoverTimeout, "failover_timeout", 600, "seconds")
	flag.Func("credential", "file with principal and secret on one line", o.access.readCredential)
	flag.Func("ca_file", "speak TLS and trust these authorities (v1)", o.access.readAuthorities)
	// Read by the logger of the v0 driver.
	if err := flag.Set("logtostderr", "true"); err != nil {
		log.Fatal(err)
	}
	flag.Parse()
	f, err := newFramework(o)
	if err != nil {
		log.Fatal(err)
	}
	switch o.api {
	case "v0":
		f.master, err = startV0(f)
	case "v1":
		f.master, err = startV1(f)
	default:
		log.Fatalf("-api=%s: there are v0 and v1", o.api)
	}
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for range time.Tick(500 * time.Millisecond) {
			f.askAfterTheSilent()
		}
	}()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if words := strings.Fields(lines.Text()); len(words) > 0 && !f.command(words) {
			f.journal.write("stopped", nil)
			return
		}
	}
	// Whoever started this is gone.
	log.Fatal("the standard input has ended")
}
