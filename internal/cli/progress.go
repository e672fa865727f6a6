package cli

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// StartProgress shows the given activity text and the elapsed time on standard error, from one
// second after the call until the returned function is called. It does nothing if standard error is
// not a terminal. The caller must not write to the terminal in the meantime.
func (a *App) StartProgress(activity string) (done func()) {
	if f, ok := a.Stderr.(*os.File); ok {
		if _, width := output.DetectTerminal(f, a.Env); width > 0 {
			return startProgressTicker(f, activity)
		}
	}
	return func() {}
}

// ClearLine is the terminal sequence that moves the cursor to the start of the line and erases the
// line.
const ClearLine = "\r\x1b[K"

// startProgressTicker rewrites one line on w every second, with the activity text and the elapsed
// time. The returned function stops the updates and erases the line.
func startProgressTicker(w io.Writer, activity string) (done func()) {
	began := time.Now()
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		last := ""
		for {
			select {
			case <-stop:
				io.WriteString(w, last) //nolint:errcheck // a failure to write to the terminal cannot be reported
				return
			case <-tick.C:
				fmt.Fprintf(w, "%s%s, %s", ClearLine, activity, time.Since(began).Round(time.Second))
				last = ClearLine
			}
		}
	}()
	return func() {
		close(stop)
		<-ended
	}
}
