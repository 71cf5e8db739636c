//go:build commands

// Package commands names the programs of mesos-go that the tests build as they are, so that everything they need is
// pinned by this module.
package commands

import (
	_ "github.com/mesos/mesos-go/api/v0/examples/executor"
	_ "github.com/mesos/mesos-go/api/v0/examples/scheduler"
	_ "github.com/mesos/mesos-go/api/v0/examples/zkdetect"
	_ "github.com/mesos/mesos-go/api/v1/cmd/example-executor"
	_ "github.com/mesos/mesos-go/api/v1/cmd/example-scheduler"
	_ "github.com/mesos/mesos-go/api/v1/cmd/msh"
	_ "github.com/mesos/mesos-go/api/v1/cmd/mwatch"
)
