package main

import (
	"context"
	"net"
	"strings"

	"github.com/gogo/protobuf/proto"
	"github.com/mesos/mesos-go/api/v0/auth"
	"github.com/mesos/mesos-go/api/v0/auth/sasl"
	"github.com/mesos/mesos-go/api/v0/detector"
	_ "github.com/mesos/mesos-go/api/v0/detector/zoo" // zk:// addresses
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	util "github.com/mesos/mesos-go/api/v0/mesosutil"
	sched "github.com/mesos/mesos-go/api/v0/scheduler"
)

// libprocess is the connection of a v0 driver. No call of it is ever answered.
type libprocess struct {
	framework *framework
	driver    *sched.MesosSchedulerDriver
}

func startV0(f *framework) (master, error) {
	v0 := &libprocess{framework: f}
	info := &mesos.FrameworkInfo{
		User:            proto.String("root"),
		Name:            proto.String(f.options.name),
		Checkpoint:      proto.Bool(true),
		FailoverTimeout: proto.Float64(f.options.failoverTimeout),
	}
	if f.id != "" {
		info.Id = util.NewFrameworkID(f.id)
	}
	config := sched.DriverConfig{
		Scheduler:        v0,
		Framework:        info,
		Master:           f.options.masters,
		HostnameOverride: f.options.ip,
		BindingAddress:   net.ParseIP(f.options.ip),
		NewDetector: func() (detector.Master, error) {
			if strings.HasPrefix(f.options.masters, "zk://") {
				return detector.New(f.options.masters)
			}
			list := &masterList{masters: f.options.masters, done: make(chan struct{}), isConnected: v0.connected}
			return list, nil
		},
	}
	if f.options.access.principal != "" {
		authenticate(&config, f.options.access)
	}
	// Callbacks may come before this function has returned.
	f.mu.Lock()
	defer f.mu.Unlock()
	f.master = v0
	driver, err := sched.NewMesosSchedulerDriver(config)
	if err == nil {
		v0.driver = driver
		_, err = driver.Start()
	}
	return v0, err
}

// authenticate has the driver prove a principal to each leading master before it subscribes.
func authenticate(config *sched.DriverConfig, a access) {
	config.Credential = &mesos.Credential{Principal: &a.principal, Secret: &a.secret}
	config.Framework.Principal = &a.principal
	config.WithAuthContext = func(ctx context.Context) context.Context {
		return sasl.WithBindingAddress(auth.WithLoginProvider(ctx, sasl.ProviderName), config.BindingAddress)
	}
}

func (v0 *libprocess) connected() bool { return v0.driver.Connected() }

// launch is only called in answer to an offer. A driver that has lost its connection since would report the tasks as lost
// itself, and trips over tasks without executors.
func (v0 *libprocess) launch(o offer, launches []launch) bool {
	if !v0.connected() {
		return false
	}
	tasks := []*mesos.TaskInfo{}
	for _, l := range launches {
		tasks = append(tasks, &mesos.TaskInfo{
			Name:    proto.String(l.id),
			TaskId:  util.NewTaskID(l.id),
			SlaveId: util.NewSlaveID(o.agentID),
			Command: util.NewCommandInfo(l.command),
			Resources: []*mesos.Resource{
				util.NewScalarResource("cpus", taskCPUs),
				util.NewScalarResource("mem", taskMem),
			},
		})
	}
	v0.send(v0.driver.LaunchTasks([]*mesos.OfferID{util.NewOfferID(o.id)}, tasks, refuse(0.2)))
	return false
}

func (v0 *libprocess) decline(o offer) bool {
	return v0.send(v0.driver.DeclineOffer(util.NewOfferID(o.id), refuse(0.5)))
}

func (v0 *libprocess) revive() bool { return v0.send(v0.driver.ReviveOffers()) }

func (v0 *libprocess) kill(taskID string) bool {
	return v0.send(v0.driver.KillTask(util.NewTaskID(taskID)))
}

func (v0 *libprocess) reconcile(taskIDs []string) bool {
	asked := []*mesos.TaskStatus{}
	for _, id := range taskIDs {
		asked = append(asked, util.NewTaskStatus(util.NewTaskID(id), mesos.TaskState_TASK_STAGING))
	}
	return v0.send(v0.driver.ReconcileTasks(asked))
}

// acknowledge has nothing to do: the driver has acknowledged. If that is lost the update comes again.
func (v0 *libprocess) acknowledge(update) bool { return true }

func (v0 *libprocess) stop(failover bool) { v0.send(v0.driver.Stop(failover)) }

// send writes down what the driver refuses to do.
func (v0 *libprocess) send(_ mesos.Status, err error) bool {
	if err != nil {
		v0.framework.journal.write("call_failed", fields{"error": err.Error()})
	}
	return false
}

func refuse(seconds float64) *mesos.Filters { return &mesos.Filters{RefuseSeconds: &seconds} }

// Callbacks of the driver.

func (v0 *libprocess) Registered(_ sched.SchedulerDriver, id *mesos.FrameworkID, master *mesos.MasterInfo) {
	v0.framework.subscribed(id.GetValue(), master.GetPid(), true)
}

func (v0 *libprocess) Reregistered(_ sched.SchedulerDriver, master *mesos.MasterInfo) {
	v0.framework.subscribed(v0.framework.id, master.GetPid(), false)
}

func (v0 *libprocess) Disconnected(sched.SchedulerDriver) {
	v0.framework.journal.write("disconnected", nil)
}

func (v0 *libprocess) ResourceOffers(_ sched.SchedulerDriver, offers []*mesos.Offer) {
	seen := []offer{}
	for _, o := range offers {
		amount := func(name string) (sum float64) {
			for _, r := range o.Resources {
				if r.GetName() == name {
					sum += r.GetScalar().GetValue()
				}
			}
			return
		}
		seen = append(seen, offer{o.Id.GetValue(), o.SlaveId.GetValue(), amount("cpus"), amount("mem")})
	}
	v0.framework.offered(seen)
}

func (v0 *libprocess) StatusUpdate(_ sched.SchedulerDriver, status *mesos.TaskStatus) {
	u := update{
		taskID:  status.GetTaskId().GetValue(),
		agentID: status.GetSlaveId().GetValue(),
		state:   status.GetState().String(),
		source:  status.GetSource().String(),
		message: status.GetMessage(),
		uuid:    status.GetUuid(),
	}
	if status.Reason != nil {
		u.reason = status.GetReason().String()
	}
	if u.state == "TASK_LOST" && u.reason == "REASON_RECONCILIATION" && strings.Contains(u.message, "unknown") {
		// Newer frameworks are told so; this one knows no such state.
		u.state = "TASK_UNKNOWN"
	}
	v0.framework.updated(u)
}

func (v0 *libprocess) OfferRescinded(_ sched.SchedulerDriver, id *mesos.OfferID) {
	v0.framework.journal.write("rescind", fields{"offer_id": id.GetValue()})
}

func (v0 *libprocess) FrameworkMessage(_ sched.SchedulerDriver, id *mesos.ExecutorID, _ *mesos.SlaveID, data string) {
	v0.framework.journal.write("message", fields{"executor_id": id.GetValue(), "data": data})
}

func (v0 *libprocess) SlaveLost(_ sched.SchedulerDriver, id *mesos.SlaveID) {
	v0.framework.journal.write("failure", fields{"agent_id": id.GetValue()})
}

func (v0 *libprocess) ExecutorLost(_ sched.SchedulerDriver, id *mesos.ExecutorID, agent *mesos.SlaveID, status int) {
	lost := fields{"agent_id": agent.GetValue(), "executor_id": id.GetValue(), "status": status}
	v0.framework.journal.write("failure", lost)
}

func (v0 *libprocess) Error(_ sched.SchedulerDriver, message string) { v0.framework.failed(message) }
