// An executor on mesos-go's v0 driver that prints its callbacks and echoes framework messages.
//
// A task runs until it is killed, or until a file named after it appears in the sandbox. The executor exits after the
// task "last".
package main

import (
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"github.com/mesos/mesos-go/api/v0/executor"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
)

type driver = executor.ExecutorDriver

type callbacks struct{}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func update(d driver, id *mesos.TaskID, state mesos.TaskState) {
	must(d.SendStatusUpdate(&mesos.TaskStatus{TaskId: id, State: &state}))
	fmt.Println(id.GetValue(), state)
}

func (callbacks) Registered(_ driver, own *mesos.ExecutorInfo, framework *mesos.FrameworkInfo, _ *mesos.SlaveInfo) {
	fmt.Println("registered", own.GetExecutorId().GetValue(), "of", framework.GetName())
}

func (callbacks) LaunchTask(d driver, task *mesos.TaskInfo) {
	update(d, task.TaskId, mesos.TaskState_TASK_RUNNING)
	go func() {
		for _, err := os.Stat(task.GetName()); err != nil; _, err = os.Stat(task.GetName()) {
			time.Sleep(20 * time.Millisecond)
		}
		update(d, task.TaskId, mesos.TaskState_TASK_FINISHED)
		if task.GetName() == "last" {
			// The driver does not tell when an update has left, so v0 executors sleep before they exit.
			time.Sleep(time.Second)
			os.Exit(0)
		}
	}()
}

func (callbacks) KillTask(d driver, id *mesos.TaskID)    { update(d, id, mesos.TaskState_TASK_KILLED) }
func (callbacks) FrameworkMessage(d driver, text string) { must(d.SendFrameworkMessage(text)) }
func (callbacks) Reregistered(driver, *mesos.SlaveInfo)  { fmt.Println("reregistered") }
func (callbacks) Disconnected(driver)                    { fmt.Println("disconnected") }
func (callbacks) Shutdown(driver)                        {}
func (callbacks) Error(_ driver, text string)            { log.Fatal(text) }

func main() {
	if err := flag.Set("logtostderr", "true"); err != nil {
		log.Fatal(err)
	}
	// Like libmesos, it listens on LIBPROCESS_IP, or else on the address of its host name.
	d := must(executor.NewMesosExecutorDriver(executor.DriverConfig{
		Executor:         callbacks{},
		HostnameOverride: must(os.Hostname()),
		BindingAddress:   net.ParseIP(os.Getenv("LIBPROCESS_IP")),
	}))
	fmt.Println(must(d.Run()))
}
