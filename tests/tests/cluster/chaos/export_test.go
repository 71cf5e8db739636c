// Compiled with Porcupine's own tests, whose model of Jepsen's etcd register judges the file in $EXPORT. This only reads it.
package porcupine

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var ednLine = regexp.MustCompile(
	`^\{:index \d+, :time \d+, :type :(\w+), :process (\d+), :f :(\w+), :value \[?(nil|"\w+")(?: ("\w+")\])?\}$`)

func TestExport(t *testing.T) {
	text, err := os.ReadFile(os.Getenv("EXPORT"))
	if err != nil {
		t.Fatal(err)
	}
	numbers := map[string]int{"nil": etcdModel.Init().(int)}
	number := func(value string) int {
		if _, known := numbers[value]; !known {
			numbers[value] = len(numbers)
		}
		return numbers[value]
	}
	var events, unknown []Event
	open := map[string]int{}
	for id, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
		fields := ednLine.FindStringSubmatch(line)
		if fields == nil {
			t.Fatalf("not an operation: %s", line)
		}
		kind, process, function, value := fields[1], fields[2], fields[3], fields[4]
		if kind == "invoke" {
			op := map[string]uint8{"read": 0, "write": 1, "cas": 2}[function]
			open[process] = id
			events = append(events, Event{Kind: CallEvent, Id: id, Value: etcdInput{op, number(value), number(fields[5])}})
			continue
		}
		output := etcdOutput{ok: kind == "ok", exists: value != "nil", value: number(value)}
		output.unknown = kind == "info" || (kind == "fail" && function == "read")
		event := Event{Kind: ReturnEvent, Id: open[process], Value: output}
		if kind == "info" {
			unknown = append(unknown, event)
		} else {
			events = append(events, event)
		}
	}
	fmt.Printf("linearizable: %t\n", CheckEvents(etcdModel, append(events, unknown...)))
}
