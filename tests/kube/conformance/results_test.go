package conformance

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"slices"

	"github.com/onsi/ginkgo/v2"
	"k8s.io/kubernetes/test/e2e/framework"
)

// Ginkgo writes its own report at the very end, so a run that is killed would leave nothing.
var results = flag.String("results", os.DevNull, "a file that gets a line for each specification; what has passed there is skipped")

type result struct {
	Name    string `json:"name"`
	State   string `json:"state"`
	Message string `json:"message"`
	Seconds int    `json:"seconds"`
}

// keepResults has to follow framework.AfterReadingAllFlags. Its dry run reports every specification as passed, and drops these hooks.
func keepResults() {
	ginkgo.BeforeEach(skipIfPassed)
	ginkgo.ReportAfterEach(record)
}

func skipIfPassed() {
	lines, err := os.ReadFile(*results)
	framework.ExpectNoError(err)
	name := ginkgo.CurrentSpecReport().FullText()
	for line := range bytes.Lines(lines) {
		// Another process is writing this one.
		if !bytes.HasSuffix(line, []byte("\n")) {
			break
		}
		var earlier result
		framework.ExpectNoError(json.Unmarshal(line, &earlier))
		if earlier.Name == name && earlier.State == "passed" {
			ginkgo.Skip("it has passed before")
		}
	}
}

func record(report ginkgo.SpecReport) {
	if !slices.Contains(report.Labels(), "Conformance") {
		return
	}
	file, err := os.OpenFile(*results, os.O_WRONLY|os.O_APPEND, 0)
	framework.ExpectNoError(err)
	line := result{report.FullText(), report.State.String(), report.Failure.Message, int(report.RunTime.Seconds())}
	framework.ExpectNoError(json.NewEncoder(file).Encode(line))
	framework.ExpectNoError(file.Close())
}
