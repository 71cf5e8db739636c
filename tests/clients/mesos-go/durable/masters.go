package main

import (
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/mesos/mesos-go/api/v0/detector"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	"github.com/mesos/mesos-go/api/v0/upid"
)

// leader names one leadership: the term is a greater one each time, even when the same master leads again.
type leader struct {
	term    uint64
	address string
}

// findLeader asks one master after the other. Not for /state, which a busy master takes longer to write than anybody here waits.
func findLeader(masters string, a access) (leader, bool) {
	client := http.Client{
		Timeout:       time.Second,
		Transport:     a,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	for _, address := range strings.Split(masters, ",") {
		answer, err := client.Get("http://" + address + "/master/redirect")
		if err != nil {
			continue
		}
		answer.Body.Close()
		location, noLeader := answer.Location()
		term, noTerm := strconv.ParseUint(answer.Header.Get("Mesoraft-Term"), 10, 64)
		if noLeader == nil && noTerm == nil {
			return leader{term: term, address: location.Host}, true
		}
	}
	return leader{}, false
}

// masterList detects the leader for a v0 driver. The detector that mesos-go brings knows a single master.
type masterList struct {
	masters string
	done    chan struct{}
	once    sync.Once
	// Says whether the driver got through to the master it was told of.
	isConnected func() bool
}

func (m *masterList) Done() <-chan struct{} { return m.done }

func (m *masterList) Cancel() { m.once.Do(func() { close(m.done) }) }

func (m *masterList) Detect(listener detector.MasterChanged) error {
	go func() {
		var last leader
		var told time.Time
		for {
			select {
			case <-m.done:
				return
			case <-time.After(100 * time.Millisecond):
			}
			found, ok := findLeader(m.masters, access{})
			// A driver whose connection broke forgets its master, also when that one goes on leading.
			isLost := !m.isConnected() && time.Since(told) > 5*time.Second
			if ok && (found.term > last.term || isLost) {
				if info := masterInfo(found); info != nil {
					last, told = found, time.Now()
					listener.OnMasterChanged(info)
				}
			}
		}
	}()
	return nil
}

func masterInfo(l leader) *mesos.MasterInfo {
	pid, err := upid.Parse("master@" + l.address)
	if err != nil {
		return nil
	}
	info := detector.CreateMasterInfo(pid)
	id := strconv.FormatUint(l.term, 10)
	info.Id = &id
	return info
}
