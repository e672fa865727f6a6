package main

import (
	"fmt"
	"io"
	"slices"
)

const (
	// learningSeconds is the time at the start of a run that does not count towards the
	// customer-hours.
	learningSeconds = 90
	// floodAftermath is the number of seconds after a flood in which an event is still attributed
	// to it.
	floodAftermath = 600

	// The false alarm target allows no rule, no page, and at most maxAttacks listed attacks per
	// targetHours customer-hours. A run with fewer customer-hours may also have maxAttacks.
	maxAttacks  = 5
	targetHours = 2000
)

// score counts the false alarms, which are the events that no flood explains, and the simulated and
// detected floods.
type score struct {
	hours         float64
	counts        map[string]int // false alarms, by kind of event
	floods, found int
}

func (s *score) add(other score) {
	s.hours += other.hours
	s.floods += other.floods
	s.found += other.found
	for kind, n := range other.counts {
		s.counts[kind] += n
	}
}

func (s *score) String() string {
	return fmt.Sprintf("%.0f customer-hours: rules %d, pages %d, warnings %d, listed attacks %d, harmless surges %d; floods found %d of %d",
		s.hours, s.counts[mitigation], s.counts[page], s.counts[warning], s.counts[attack], s.counts[harmless], s.found, s.floods)
}

// checkTarget returns an error that wraps errTargetMissed if there were too many false alarms or a
// flood was not detected.
func (s *score) checkTarget() error {
	allowed := int(maxAttacks * max(1, s.hours/targetHours))
	quiet := s.counts[mitigation] == 0 && s.counts[page] == 0 && s.counts[attack] <= allowed
	if quiet && s.found == s.floods {
		return nil
	}
	return fmt.Errorf("%w: no rule, no page, at most %d listed attacks, and every flood found", errTargetMissed, allowed)
}

// reportAndScore prints the floods and false alarms of a finished run, and returns their score.
func (o *observer) reportAndScore(out io.Writer) score {
	s := score{hours: o.customerHours(), counts: map[string]int{}, floods: len(o.floods)}
	rest := slices.Clone(o.events)
	for _, f := range o.floods {
		if o.evaluateFlood(out, f) {
			s.found++
		}
		rest = slices.DeleteFunc(rest, f.explainsEvent)
	}
	pagedUntil := map[string]int{}
	// The map counted holds the kind of event for the ID of each incident or mitigation, so that
	// each is counted only once.
	counted := map[string]string{}
	for _, e := range rest {
		switch e.kind {
		case page:
			// Overlapping alerts for one customer wake a person once, so they count as one page.
			if until, paged := pagedUntil[e.customer]; !paged || e.from > until {
				s.counts[page]++
			}
			pagedUntil[e.customer] = max(pagedUntil[e.customer], e.until)
		case warning:
			s.counts[warning]++
		default:
			if before := counted[e.id]; before == e.kind || before == attack {
				continue
			}
			counted[e.id] = e.kind
		}
		if e.kind != harmless {
			o.printEvent(out, e)
		}
	}
	for _, kind := range counted {
		s.counts[kind]++
	}
	return s
}

// customerHours returns the number of customer-hours that one observer watches, excluding the
// learning time.
func (n *network) customerHours() float64 {
	return float64(len(n.sites)*(n.endSecond()-n.startSecond()-learningSeconds)) / hour
}

// explainsEvent reports whether e concerns the flood's victim and began during the flood or its
// aftermath.
func (f *flood) explainsEvent(e *event) bool {
	return e.customer == f.victim.id && f.from <= e.from && e.from < f.until+floodAftermath
}

// evaluateFlood prints a flood with its rules and alerts, and reports whether tidegate listed it as
// an attack while it lasted.
func (o *observer) evaluateFlood(out io.Writer, f *flood) (found bool) {
	outcome := "MISSED"
	held := 0
	var details string
	for _, e := range o.events {
		overlap := min(e.until, f.until) - max(e.from, f.from)
		listed := e.customer == f.victim.id && e.kind == attack && overlap > 0
		if listed && !found {
			found = true
			outcome = fmt.Sprintf("found after %d s", max(0, e.from-f.from))
		}
		if listed && e.mitigated {
			held += overlap
		}
		if f.explainsEvent(e) && e.kind != attack && e.kind != harmless {
			details += fmt.Sprintf("    %s after %d s: %s [%s]\n", e.kind, e.from-f.from, e.text, f.victim.describeGroundTruth(e))
		}
	}
	fmt.Fprintf(out, "%s %s capacity=%s %s: %s; of %d s, filtered %d, shown as mitigated %d\n%s",
		formatTime(f.from), f.victim.id, o.capacity, f.app, outcome, floodDuration, f.filteredSeconds, held, details)
	fmt.Fprintln(out, "    repeat:", o.reproductionFlags(f.victim.id, o.capacity, f.until))
	return found
}

// printEvent prints an event, the true state of the customer's line, and the flags that reproduce
// the event.
func (o *observer) printEvent(out io.Writer, e *event) {
	fmt.Fprintf(out, "%s %s capacity=%s %s for %d s: %s\n", formatTime(e.from), e.customer, o.capacity, e.kind, e.until-e.from, e.text)
	for _, s := range o.sites {
		if s.id == e.customer {
			fmt.Fprintln(out, "    truth: ", s.describeGroundTruth(e))
		}
	}
	fmt.Fprintln(out, "    repeat:", o.reproductionFlags(e.customer, o.capacity, e.from))
}

func formatTime(t int) string { return modelTime(t).Format("Mon 15:04:05") }
