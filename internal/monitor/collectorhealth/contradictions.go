package collectorhealth

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/flow/ports"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The kinds of problem that port counters have or reveal. None pages: detection goes on.
const (
	PortCounters = "port_counters"
	Capacity     = "capacity"
	SamplingRate = "sampling_rate"
)

const (
	// confirmAfter is how long a finding must last. It spans two readings at the longest interval, so that one straddled burst is none.
	confirmAfter = 3 * time.Minute
	// findingMemory is how long a contradiction is reported: the evidence returns only with the next busy hour.
	findingMemory = 25 * time.Hour

	// samplingWindow is over how long samples and counters are compared: five active timeouts of a flow cache.
	samplingWindow = 5 * time.Minute
	// minComparedBits gives 125 samples of full packets in that window at 1:10,000, which is exact to 20 %.
	minComparedBits = 50e6
	// minSampledRatio allows for traffic from other customers and from caches, which passes no sampled interface.
	minSampledRatio = 0.3
)

// customerLine is the ports of one customer, and what their counters have contradicted.
type customerLine struct {
	reading
	customer *inventory.Customer
	agents   []string // of sFlow, as exporters are named

	port               congestion.Port
	counters, capacity finding
	comparison         comparison
	sampling           finding // what the last comparison found
}

// finding is a problem that is reported once it has lasted.
type finding struct {
	since, confirmed time.Time
	text             string
}

// note takes the present evidence, which is empty if there is none. A confirmed finding stays for memory.
func (f *finding) note(evidence string, now time.Time, memory time.Duration) {
	switch {
	case evidence == "":
		f.since = time.Time{}
	case f.since.IsZero():
		f.since = now
	case now.Sub(f.since) >= confirmAfter:
		f.text = evidence
		f.confirmed = now
	}
	if now.Sub(f.confirmed) > memory {
		f.text = ""
	}
}

// comparison is the sums of the readings since a time.
type comparison struct {
	since                                     time.Time
	readings, counted, sampledMax, sampledSum float64
}

// nextLine returns a line without its reading. It also forgets the findings if the document has been corrected.
func nextLine(l customerLine, c *inventory.Customer) customerLine {
	if l.customer == nil || l.customer.Bottleneck() != c.Bottleneck() || !slices.Equal(l.customer.Ports, c.Ports) {
		l = customerLine{}
		for _, p := range c.Ports {
			if agent, err := netip.ParseAddr(p.SFlow); err == nil {
				l.agents = append(l.agents, agent.String())
			}
		}
	}
	l.customer = c
	l.reading = reading{missing: "no working collector reports its counter samples"}
	return l
}

// check compares the reading with the document and with the samples. Rules drop traffic between the two, and the port of a customer
// with nested customers may carry their traffic too.
func (l *customerLine) check(now time.Time, hasRules, hasNested bool) {
	if l.load != nil {
		l.missing = ""
		l.port.Add(ports.Reading(l.load), congestion.Surging) // steady discards are a finding here
	}
	l.counters.note(l.missing, now, 0)
	l.capacity.note(l.capacityEvidence(hasRules), now, findingMemory)

	c := &l.comparison
	l.sampling.note("", now, findingMemory)
	carriesAll := l.load != nil && l.load.GetPortsDown() == 0 && !l.port.Congested()
	samplesMatchPort := !hasRules && !hasNested
	canCompare := carriesAll && l.sampled && samplesMatchPort
	if !canCompare || c.since.IsZero() {
		*c = comparison{since: now}
		return
	}
	c.readings++
	c.counted += l.load.GetBitsPerSecond()
	c.sampledMax += l.sampledMax
	c.sampledSum += l.sampledSum
	if now.Sub(c.since) >= samplingWindow {
		l.sampling = finding{text: c.evidence(), confirmed: now}
		*c = comparison{since: now}
	}
}

func (l *customerLine) capacityEvidence(hasRules bool) string {
	stated := 8 * float64(l.customer.Bottleneck())
	other := l.port.Contradicts(stated)
	ownLine := l.customer.Circuit.Name == "" // a shared circuit also fills with the traffic of others
	claim := "its capacity is " + format.Rate(stated)
	switch {
	case l.load == nil || other.Bits == 0 || l.load.GetPortsDown() > 0:
	case other.Source == congestion.ByPortSpeed:
		return claim + ", but its ports have a speed of " + format.Rate(other.Bits)
	case other.Bits*congestion.NearlyFull > congestion.CrowdMargin*stated && !hasRules: // shapers may leave out framing
		return claim + ", but its ports carried " + format.Rate(other.Bits)
	case other.Bits < stated && ownLine && l.port.Congested():
		return fmt.Sprintf("%s, but its ports discarded %s of the packets at %s", claim, format.Percent(l.port.Discards), format.Rate(other.Bits))
	}
	return ""
}

func (c *comparison) evidence() string {
	enough := max(c.counted, c.sampledMax) >= minComparedBits*c.readings
	agree := c.sampledMax <= c.counted*congestion.SamplingTolerance && c.sampledSum >= c.counted*minSampledRatio
	if !enough || agree {
		return ""
	}
	return fmt.Sprintf("flow samples show %s, but its ports counted %s", format.Rate(c.sampledMax/c.readings), format.Rate(c.counted/c.readings))
}

// problems returns all that is wrong with a line, and why it has no reading even if that has not lasted yet.
func (l *customerLine) problems() []string {
	return slices.DeleteFunc([]string{l.missing, l.capacity.text, l.sampling.text}, func(text string) bool { return text == "" })
}

// checkPorts adds one warning for each kind of problem, since one router's fault affects all of its customers.
func (j *judgement) checkPorts() {
	j.warnOfLines(PortCounters, func(l customerLine) string { return l.counters.text },
		"Check the customer's ports, and that the router exports their counters at least every 60 s. Until then, detection uses flows alone.")
	j.warnOfLines(Capacity, func(l customerLine) string { return l.capacity.text },
		"Correct capacity or ports in the customer's document: detection and rate limits follow them.")
	j.warnOfLines(SamplingRate, func(l customerLine) string { return l.sampling.text },
		"Check the exporters' sampling rates and --sampling, that all ingress is sampled once, and that the ports are those of this customer alone.")
}

func (j *judgement) warnOfLines(kind string, textOf func(customerLine) string, advice string) {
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
