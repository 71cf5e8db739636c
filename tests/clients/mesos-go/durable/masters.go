package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/mesos/mesos-go/api/v0/detector"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	"github.com/mesos/mesos-go/api/v0/upid"
)

// leader names one leadership: the id is another one each time, even when the same master leads again.
type leader struct {
	ID  string `json:"id"`
	PID string `json:"pid"`
}

func (l leader) address() string {
	_, address, _ := strings.Cut(l.PID, "@")
	return address
}

// findLeader asks one master after the other; those that do not lead send the question on.
func findLeader(masters string, a access) (found leader, ok bool) {
	client := http.Client{Timeout: 700 * time.Millisecond, Transport: a}
	for _, address := range strings.Split(masters, ",") {
		answer, err := client.Get("http://" + address + "/master/state")
		if err != nil {
			continue
		}
		err = json.NewDecoder(answer.Body).Decode(&found)
		answer.Body.Close()
		if answer.StatusCode == http.StatusOK && err == nil && found.PID != "" {
			return found, true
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
			if ok && (found != last || isLost) {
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
	pid, err := upid.Parse(l.PID)
	if err != nil {
		return nil
	}
	info := detector.CreateMasterInfo(pid)
	info.Id = &l.ID
	return info
}
