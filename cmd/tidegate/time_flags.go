package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
)

// timeParser returns the parser for times on the command line, set to the current time in the user's
// time zone.
func (a *app) timeParser() userinput.Clock {
	return userinput.Clock{Now: a.now().In(cmp.Or(a.location, time.UTC))}
}

// parseTimeFlag parses the value of a time flag with the function parse, and returns the zero time
// if the value is empty. It warns about an ambiguous value or a --since in the future, and prints
// how an incomplete time such as "22:00" was interpreted.
func (a *app) parseTimeFlag(flag, text string, parse func(string) (userinput.Time, error)) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := parse(text)
	if err != nil {
		return time.Time{}, &client.UsageError{Text: flag + " " + err.Error()}
	}
	if flag == "--until" || flag == "--end" {
		t = t.AsEnd(text)
	}
	_, incomplete := spelling.Time(text, time.UTC)
	_, noDuration := spelling.Duration(text)
	switch {
	case t.Warning != "" && (flag == "--start" || flag == "--end"):
		// These times are stored, whereas the others only select what is shown.
		return time.Time{}, &client.UsageError{Text: flag + ": " + t.Ambiguity().Error()}
	case t.Warning != "":
		a.printFlagWarning(flag, t.Warning)
	case flag == "--since" && t.At.After(a.now()):
		a.printFlagWarning(flag, t.Interpretation(text)+", which is in the future")
	case incomplete != nil && noDuration != nil && text != t.At.Format(userinput.Layout):
		a.printNotice(flag + " " + t.Interpretation(text))
	}
	return t.At, nil
}

// parseSince parses the value of --since. For a duration of zero or less, it returns the zero time,
// which means no limit.
func (a *app) parseSince(text string) (time.Time, error) {
	if a.meansNoLimit("--since", text) {
		return time.Time{}, nil
	}
	return a.parseTimeFlag("--since", text, a.timeParser().ParseTimeOrDuration)
}

// parseSinceAsDuration parses the value of --since and returns how long ago that time is. It
// returns 0 if text is empty.
func (a *app) parseSinceAsDuration(text string) (time.Duration, error) {
	clock := a.timeParser()
	at, err := a.parseTimeFlag("--since", text, clock.ParseTimeOrDuration)
	return clock.Now.Sub(cmp.Or(at, clock.Now)), err
}

// meansNoLimit reports whether text is a duration of zero or less. It prints a warning for a
// negative duration and for "00:00:00", which the user may have meant differently.
func (a *app) meansNoLimit(flag, text string) bool {
	d, err := spelling.Duration(text)
	switch {
	case err != nil || d > 0:
		return false
	case d < 0:
		a.printFlagWarning(flag, fmt.Sprintf("%q is read as no limit; for a time in the past, omit the minus sign", text))
	case text == "00:00:00":
		a.printFlagWarning(flag, fmt.Sprintf("%q is read as no limit; for midnight, write today", text))
	}
	return true
}
