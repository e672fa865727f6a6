package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/userinput"
)

func (a *app) clock() userinput.Clock {
	return userinput.Clock{Now: a.now().In(cmp.Or(a.location, time.UTC))}
}

// timeFlag reads the value of a flag, which is zero if it is empty. It prints any doubt, and repeats a time that had to be completed.
func (a *app) timeFlag(flag, text string, read func(string) (userinput.Time, error)) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := read(text)
	if err != nil {
		return time.Time{}, &client.UsageError{Text: flag + " " + err.Error()}
	}
	if flag == "--until" || flag == "--end" {
		t = t.AsEnd(text)
	}
	_, incomplete := spelling.Time(text, time.UTC)
	_, noDuration := spelling.Duration(text)
	switch {
	case t.Doubt != "":
		a.warn(flag, t.Doubt)
	case flag == "--since" && t.At.After(a.now()):
		a.warn(flag, t.Reading(text)+", which is in the future")
	case incomplete != nil && noDuration != nil && text != t.At.Format(userinput.Layout):
		a.notice(flag + " " + t.Reading(text))
	}
	return t.At, nil
}

// since reads --since. It is zero when everything is meant: for a duration of 0 or less.
func (a *app) since(text string) (time.Time, error) {
	if a.unbounded("--since", text) {
		return time.Time{}, nil
	}
	return a.timeFlag("--since", text, a.clock().TimeOrDuration)
}

// ago reads --since as a duration before now. It is 0 for an empty text.
func (a *app) ago(text string) (time.Duration, error) {
	clock := a.clock()
	at, err := a.timeFlag("--since", text, clock.TimeOrDuration)
	return clock.Now.Sub(cmp.Or(at, clock.Now)), err
}

// unbounded reports whether a text is a duration of 0 or less, and warns unless it is plainly 0.
func (a *app) unbounded(flag, text string) bool {
	d, err := spelling.Duration(text)
	switch {
	case err != nil || d > 0:
		return false
	case d < 0:
		a.warn(flag, fmt.Sprintf("%q is read as no limit; for that long ago, leave out the minus sign", text))
	case text == "00:00:00":
		a.warn(flag, fmt.Sprintf("%q is read as no limit; for midnight, write today", text))
	}
	return true
}
