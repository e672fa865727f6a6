package collectorhealth

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These kinds of problem concern port counters, or are revealed by them. They are warnings and page
// no one, because detection continues.
const (
	PortCounters = "port_counters"
	Capacity     = "capacity"
	SamplingRate = "sampling_rate"
)

const (
	// confirmAfter is how long a finding must persist before it is reported. It spans two readings
	// at the longest counter interval, so that a single burst that straddles two readings is not
	// reported.
	confirmAfter = 3 * time.Minute
	// findingRetention is how long a capacity or sampling mismatch stays reported. It exceeds a day
	// because the evidence may not reappear until the next busy hour.
	findingRetention = 25 * time.Hour

	// samplingWindow is the period over which flow samples are compared with port counters. It
	// equals five active timeouts of a flow cache.
	samplingWindow = 5 * time.Minute
	// minComparedBits is the lowest rate, in bits per second, at which the comparison is made. At a
	// sampling rate of 1:10,000 it yields 125 samples of full-size packets per window, which is
	// accurate to 20 %.
	minComparedBits = 50e6
	// minSampledRatio is the lowest acceptable ratio of sampled to counted traffic. It allows for
	// traffic from other customers and from caches, which crosses no sampled interface.
	minSampledRatio = 0.3
)

// customerLine holds the latest reading of one customer's ports, and the problems that the port
// counters have revealed.
type customerLine struct {
	lineReading
	customer *inventory.Customer
	// agents lists the addresses of the ports' sFlow agents, formatted like exporter addresses.
	agents []string

	port               congestion.Port
	counters, capacity finding
	comparison         samplingComparison
	sampling           finding // result of the last comparison
}

// finding tracks a problem that is reported only after it has persisted for confirmAfter.
type finding struct {
	since, confirmed time.Time
	text             string
}

// update records the current evidence for the problem, which is empty if there is none. Evidence
// that has persisted for confirmAfter confirms the finding. The finding is cleared once it has not
// been confirmed again for the retention period.
func (f *finding) update(evidence string, now time.Time, retention time.Duration) {
	switch {
	case evidence == "":
		f.since = time.Time{}
	case f.since.IsZero():
		f.since = now
	case now.Sub(f.since) >= confirmAfter:
		f.text = evidence
		f.confirmed = now
	}
	if now.Sub(f.confirmed) > retention {
		f.text = ""
	}
}

// samplingComparison accumulates the counted and the sampled bit rates of a line over one sampling
// window.
type samplingComparison struct {
	since                                     time.Time
	readings, counted, sampledMax, sampledSum float64
}

// resetLineForPoll returns l with its reading cleared and its customer set to c. It also discards
// the findings if the customer's bottleneck capacity or ports have changed.
func resetLineForPoll(l customerLine, c *inventory.Customer) customerLine {
	if l.customer == nil || l.customer.Bottleneck() != c.Bottleneck() || !slices.Equal(l.customer.Ports, c.Ports) {
		l = customerLine{}
		for _, p := range c.Ports {
			if agent, err := netip.ParseAddr(p.SFlow); err == nil {
				l.agents = append(l.agents, agent.String())
			}
		}
	}
	l.customer = c
	l.lineReading = lineReading{missingReason: "no working collector reports counter samples for its ports"}
	return l
}

// updateFindings compares the port reading with the customer's configured capacity and with the
// flow samples. It skips the comparison with samples while rules are active, because they drop
// traffic between the sampling point and the port. It also skips it for a customer with nested
// customers, whose traffic may cross the same port.
func (l *customerLine) updateFindings(now time.Time, hasRules, hasNested bool) {
	if l.load != nil {
		l.missingReason = ""
		reading := ports.ReadingFromLoad(l.load)
		// If the samples account for the port's load, no unsampled flood explains its discards.
		samplesShowLoad := l.sampledSum*congestion.SamplingTolerance > reading.Load
		if samplesShowLoad && !hasRules && reading.HasImplausibleDiscards(l.sampledSum) {
			reading.IgnoreDiscards()
		}
		// Pass congestion.Surging so that steady discards also count as congestion.
		l.port.Add(reading, congestion.Surging)
	}
	l.counters.update(l.missingReason, now, 0)
	l.capacity.update(l.capacityMismatchText(hasRules), now, findingRetention)

	c := &l.comparison
	l.sampling.update("", now, findingRetention)
	carriesAll := l.load != nil && l.load.GetPortsDown() == 0 && !l.port.Congested()
	samplesMatchPort := !hasRules && !hasNested
	canCompare := carriesAll && l.sampled && samplesMatchPort
	if !canCompare || c.since.IsZero() {
		*c = samplingComparison{since: now}
		return
	}
	c.readings++
	c.counted += l.load.GetBitsPerSecond()
	c.sampledMax += l.sampledMax
	c.sampledSum += l.sampledSum
	if now.Sub(c.since) >= samplingWindow {
		l.sampling = finding{text: c.mismatchText(), confirmed: now}
		*c = samplingComparison{since: now}
	}
}

// capacityMismatchText describes how the port counters contradict the customer's configured
// capacity. It returns an empty string if they do not.
func (l *customerLine) capacityMismatchText(hasRules bool) string {
	stated := 8 * float64(l.customer.Bottleneck())
	other := l.port.ContradictingCapacity(stated)
	// A shared circuit can also be filled by other customers' traffic.
	ownLine := l.customer.Circuit.Name == ""
	claim := "its capacity is " + format.Rate(stated)
	switch {
	case l.load == nil || other.Bits == 0 || l.load.GetPortsDown() > 0:
	case other.Source == congestion.ByPortSpeed:
		return claim + ", but its ports have a speed of " + format.Rate(other.Bits)
	case other.Bits*congestion.NearlyFull > congestion.CrowdMargin*stated && !hasRules:
		// The margin allows for shapers that do not count framing overhead.
		return claim + ", but its ports carried " + format.Rate(other.Bits)
	case other.Bits < stated && ownLine && l.port.Congested():
		return fmt.Sprintf("%s, but its ports discarded %s of the packets at %s", claim, format.Percent(l.port.Discards), format.Rate(other.Bits))
	}
	return ""
}

// mismatchText describes the difference between the sampled and the counted traffic. It returns an
// empty string if they agree, or if there is too little traffic to compare.
func (c *samplingComparison) mismatchText() string {
	enough := max(c.counted, c.sampledMax) >= minComparedBits*c.readings
	agree := c.sampledMax <= c.counted*congestion.SamplingTolerance && c.sampledSum >= c.counted*minSampledRatio
	if !enough || agree {
		return ""
	}
	return fmt.Sprintf("flow samples show %s, but its ports counted %s", format.Rate(c.sampledMax/c.readings), format.Rate(c.counted/c.readings))
}

// problems returns the line's capacity and sampling findings. It also includes the reason for a
// missing reading, even before that is confirmed.
func (l *customerLine) problems() []string {
	return slices.DeleteFunc([]string{l.missingReason, l.capacity.text, l.sampling.text}, func(text string) bool { return text == "" })
}

// checkPorts adds at most one warning per kind of port problem, because a fault on one router
// affects all of that router's customers.
func (j *evaluation) checkPorts() {
	j.addLineWarning(PortCounters, func(l customerLine) string { return l.counters.text },
		"Check the customer's ports, and that the router exports their counters at least every 60 s. Until then, detection uses flows alone.")
	j.addLineWarning(Capacity, func(l customerLine) string { return l.capacity.text },
		"Correct capacity or ports in the customer's document: detection and rate limits depend on them.")
	j.addLineWarning(SamplingRate, func(l customerLine) string { return l.sampling.text },
		"Check the exporters' sampling rates and --sampling, that all ingress is sampled once, "+
			"and that the ports carry only this customer's traffic.")
}

// addLineWarning adds one warning for all lines for which textOf returns a problem. The warning
// describes the first affected customer and counts the others.
func (j *evaluation) addLineWarning(kind string, textOf func(customerLine) string, advice string) {
	affected := slices.DeleteFunc(slices.Collect(maps.Keys(j.lines)), func(id string) bool { return textOf(j.lines[id]) == "" })
	if len(affected) == 0 {
		return
	}
	first := slices.Min(affected)
	text := "customer " + first + ": " + textOf(j.lines[first])
	if len(affected) > 1 {
		text += fmt.Sprintf(" (and %s; see tidegate detector status)", format.Plural(len(affected)-1, "other customer"))
	}
	j.problems = append(j.problems, &pb.DetectionProblem{Kind: kind, Severity: Warning, Text: text, Advice: advice})
}
