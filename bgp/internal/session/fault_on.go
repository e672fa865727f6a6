//go:build faults

package session

import (
	"fmt"
	"log/slog"
	"strings"
)

// faultsOn enables all of GoBGP's log levels, so that panicOnFaultUpdate sees the log record for
// every received UPDATE.
const faultsOn = true

// panicOnFaultUpdate panics in the GoBGP goroutine that reads an UPDATE, if the UPDATE has the MED
// in faultMED. This simulates a message that crashes GoBGP, since no real one is known for this
// version. It exists only in test builds with the tag "faults".
func panicOnFaultUpdate(r slog.Record) {
	if r.Message != "received update" {
		return
	}
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "path_attributes" && strings.Contains(fmt.Sprint(a.Value.Any()), faultMED) {
			panic("a message that crashes the decoder")
		}
		return true
	})
}

// faultMED is the MED value that triggers panicOnFaultUpdate, formatted as GoBGP logs it.
const faultMED = "Med: 64999666"
