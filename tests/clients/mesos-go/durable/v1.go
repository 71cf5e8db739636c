package main

import (
	"context"
	"log"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	"github.com/mesos/mesos-go/api/v1/lib"
	"github.com/mesos/mesos-go/api/v1/lib/backoff"
	"github.com/mesos/mesos-go/api/v1/lib/extras/scheduler/callrules"
	"github.com/mesos/mesos-go/api/v1/lib/extras/scheduler/controller"
	"github.com/mesos/mesos-go/api/v1/lib/httpcli"
	"github.com/mesos/mesos-go/api/v1/lib/httpcli/httpsched"
	"github.com/mesos/mesos-go/api/v1/lib/resources"
	"github.com/mesos/mesos-go/api/v1/lib/scheduler"
	"github.com/mesos/mesos-go/api/v1/lib/scheduler/calls"
	"github.com/mesos/mesos-go/api/v1/lib/scheduler/events"
)

// httpAPI is a subscription over HTTP, with protobuf.
type httpAPI struct {
	framework *framework
	caller    calls.Caller
	cancel    context.CancelFunc
	isUp      atomic.Value
}

func startV1(f *framework) (master, error) {
	ctx, cancel := context.WithCancel(context.Background())
	v1 := &httpAPI{framework: f, cancel: cancel}
	v1.isUp.Store(false)
	do := httpcli.With(httpcli.Timeout(5*time.Second), httpcli.TLSConfig(f.options.access.tls))
	client := httpcli.New(
		// toLeader fills in the host. A list of addresses is not a valid one.
		httpcli.Endpoint("http://leader/api/v1/scheduler"),
		httpcli.Do(toLeader(f.options.masters, f.options.access, do)),
	)
	frameworkID := func() string {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.id
	}
	// The framework is locked whenever it calls.
	idOfCalls := callrules.WithFrameworkID(func() string { return f.id })
	v1.caller = callrules.New(idOfCalls).Caller(httpsched.NewCaller(client, httpsched.MaxRedirects(0)))
	info := &mesos.FrameworkInfo{
		User:            "root",
		Name:            f.options.name,
		Checkpoint:      proto.Bool(true),
		FailoverTimeout: proto.Float64(f.options.failoverTimeout),
		Capabilities:    []mesos.FrameworkInfo_Capability{{Type: mesos.FrameworkInfo_Capability_PARTITION_AWARE}},
	}
	f.master = v1
	go func() {
		// Its result says only how the last subscription ended.
		_ = controller.Run(ctx, info, v1.caller,
			controller.WithFrameworkID(frameworkID),
			controller.WithEventHandler(events.HandlerFunc(v1.handle)),
			controller.WithRegistrationTokens(backoff.Notifier(100*time.Millisecond, time.Second, ctx.Done())),
			controller.WithSubscriptionTerminated(func(err error) {
				log.Printf("the subscription has ended: %v", err)
				if v1.isUp.Swap(false) == true {
					f.journal.write("disconnected", nil)
				}
			}),
		)
	}()
	return v1, nil
}

// toLeader sends every request to the master that led when the framework subscribed. The client of mesos-go follows a
// redirect for SUBSCRIBE only, and goes on calling the address it was given first.
func toLeader(masters string, a access, do httpcli.DoFunc) httpcli.DoFunc {
	var current atomic.Value
	current.Store("")
	return func(request *http.Request) (*http.Response, error) {
		if request.Header.Get("Mesos-Stream-Id") == "" {
			if found, ok := findLeader(masters, a); ok {
				current.Store(found.address)
			}
		}
		request.URL.Host = current.Load().(string)
		request.Host = request.URL.Host
		return do(a.apply(request))
	}
}

func (v1 *httpAPI) handle(_ context.Context, event *scheduler.Event) error {
	switch event.GetType() {
	case scheduler.Event_SUBSCRIBED:
		v1.isUp.Store(true)
		subscribed := event.GetSubscribed()
		v1.framework.subscribed(subscribed.GetFrameworkID().GetValue(), subscribed.GetMasterInfo().GetPID(), true)
	case scheduler.Event_OFFERS:
		seen := []offer{}
		for _, o := range event.GetOffers().GetOffers() {
			cpus, _ := resources.CPUs(o.Resources...)
			mem, _ := resources.Memory(o.Resources...)
			seen = append(seen, offer{o.ID.Value, o.AgentID.Value, cpus, float64(mem)})
		}
		v1.framework.offered(seen)
	case scheduler.Event_UPDATE:
		status := event.GetUpdate().GetStatus()
		u := update{
			taskID:  status.TaskID.Value,
			agentID: status.GetAgentID().GetValue(),
			state:   status.GetState().String(),
			source:  status.GetSource().String(),
			message: status.GetMessage(),
			uuid:    status.UUID,
		}
		if status.Reason != nil {
			u.reason = status.GetReason().String()
		}
		v1.framework.updated(u)
	case scheduler.Event_ERROR:
		v1.framework.failed(event.GetError().GetMessage())
	}
	return nil
}

func (v1 *httpAPI) connected() bool { return v1.isUp.Load() == true }

func (v1 *httpAPI) call(call *scheduler.Call) bool {
	err := calls.CallNoData(context.Background(), v1.caller, call)
	if err != nil {
		v1.framework.journal.write("call_failed", fields{"call": call.GetType().String(), "error": err.Error()})
	}
	return err == nil
}

func (v1 *httpAPI) launch(o offer, launches []launch) bool {
	tasks := []mesos.TaskInfo{}
	for _, l := range launches {
		tasks = append(tasks, mesos.TaskInfo{
			Name:    l.id,
			TaskID:  mesos.TaskID{Value: l.id},
			AgentID: mesos.AgentID{Value: o.agentID},
			Command: &mesos.CommandInfo{Value: proto.String(l.command)},
			Resources: []mesos.Resource{
				resources.NewCPUs(taskCPUs).Resource,
				resources.NewMemory(taskMem).Resource,
			},
		})
	}
	accept := calls.Accept(calls.OfferOperations{calls.OpLaunch(tasks...)}.WithOffers(mesos.OfferID{Value: o.id}))
	return v1.call(accept.With(calls.RefuseSeconds(200 * time.Millisecond)))
}

func (v1 *httpAPI) decline(o offer) bool {
	return v1.call(calls.Decline(mesos.OfferID{Value: o.id}).With(calls.RefuseSeconds(500 * time.Millisecond)))
}

func (v1 *httpAPI) revive() bool { return v1.call(calls.Revive()) }

func (v1 *httpAPI) kill(taskID string) bool { return v1.call(calls.Kill(taskID, "")) }

func (v1 *httpAPI) reconcile(taskIDs []string) bool {
	asked := map[string]string{}
	for _, id := range taskIDs {
		asked[id] = ""
	}
	return v1.call(calls.Reconcile(calls.ReconcileTasks(asked)))
}

func (v1 *httpAPI) acknowledge(u update) bool {
	return v1.call(calls.Acknowledge(u.agentID, u.taskID, u.uuid))
}

func (v1 *httpAPI) stop(failover bool) {
	if !failover {
		v1.call(&scheduler.Call{Type: scheduler.Call_TEARDOWN})
	}
	v1.cancel()
}
