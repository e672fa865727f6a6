package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// progress says on a terminal what is waited for, from the first second on, until done is called. Nothing else writes there meanwhile.
func (a *app) progress(what string) (done func()) {
	if f, ok := a.stderr.(*os.File); ok {
		if _, width := output.Terminal(f, a.env); width > 0 {
			return tellProgress(f, what)
		}
	}
	return func() {}
}

// clearLine goes to the beginning of the line and empties it.
const clearLine = "\r\x1b[K"

func tellProgress(w io.Writer, what string) (done func()) {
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
				io.WriteString(w, last) //nolint:errcheck // there is nobody else to tell
				return
			case <-tick.C:
				fmt.Fprintf(w, "%s%s, %s", clearLine, what, time.Since(began).Round(time.Second))
				last = clearLine
			}
		}
	}()
	return func() {
		close(stop)
		<-ended
	}
}
