// Package drill rehearses DDoS attacks. It runs a scenario in a lab of network namespaces, with
// real packets, a real detector, a running cluster and edge routers that enforce the cluster's
// rules. During the run it injects faults and calls on operators to act.
//
// Read parses a Scenario. Testbed.Play runs it and returns a Record. Judge, a pure function, scores
// the Record, and a Report presents the results. A Session combines these steps and saves the
// records in a Store. Package topology provides the lab, and package traffic generates the packets.
// The main caller is the command `tidegate drill`.
package drill

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Offset is a duration, usually measured from the start of a run. Its text form is a duration such
// as 1.25s.
type Offset time.Duration

// MarshalText encodes o as a duration such as 1.25s.
func (o Offset) MarshalText() ([]byte, error) { return []byte(time.Duration(o).String()), nil }

// UnmarshalText decodes the output of MarshalText.
func (o *Offset) UnmarshalText(b []byte) error {
	d, err := spelling.Duration(string(b))
	*o = Offset(d)
	return err
}

// String formats o in a rounded form for display, such as "1.25 s" or "80 ms".
func (o Offset) String() string {
	d := time.Duration(o)
	switch {
	case d > -10*time.Millisecond && d < 10*time.Millisecond && d != 0:
		return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
	case d > -time.Second && d < time.Second:
		return fmt.Sprintf("%d ms", d.Round(time.Millisecond).Milliseconds())
	case d > -time.Minute && d < time.Minute:
		return fmt.Sprintf("%.2f s", d.Seconds())
	default:
		return d.Round(time.Second).String()
	}
}

// Bucket is the interval that each packet count of a Series covers.
const Bucket = Offset(10 * time.Millisecond)

// Record holds all measurements of one run of a scenario. It is the only input of EvaluateRun, and is
// stored on disk as JSON.
type Record struct {
	// Format is the version of the record format. Records with a version other than RecordFormat
	// are rejected.
	Format   int       `json:"format"`
	Scenario string    `json:"scenario"`
	Title    string    `json:"title"`
	Story    string    `json:"story,omitempty"`
	Began    time.Time `json:"began"`
	Lasted   Offset    `json:"lasted"`
	// Where describes the system under test: a lab, or a cluster that only previewed the signals.
	Where string `json:"where"`
	// Detector describes the detector that reported the attacks.
	Detector string `json:"detector"`
	// Program is the version of the program under test.
	Program    string         `json:"program,omitempty"`
	Attacks    []AttackRecord `json:"attacks,omitempty"`
	Routers    []TestedRouter `json:"routers,omitempty"`
	Objectives []Objective    `json:"objectives"`
	Events     []Event        `json:"events"`
	Traffic    []Series       `json:"traffic,omitempty"`
	// Transit is the load on the link to a provider. It is nil unless the scenario limits that
	// link.
	Transit *Load `json:"transit,omitempty"`
	// Links holds the prefixes of the customers' links at any time of the run. Covered holds the
	// destinations of all rules and blackhole routes that the edge routers or the provider had during
	// the run. Both are empty unless the scenario limits the link to a provider.
	Links   []netip.Prefix `json:"links,omitempty"`
	Covered []netip.Prefix `json:"covered,omitempty"`
	// Line is the rate in bits per second to which the scenario shapes a customer's line. It is 0
	// if no line is shaped.
	Line float64 `json:"line,omitempty"`
	// Broken holds the errors that kept the run from completing properly. It is empty if there were
	// none.
	Broken string `json:"broken,omitempty"`
}

// RecordFormat is the current version of the Record format.
const RecordFormat = 1

// LoadBucket is the interval that each rate of a Load covers.
const LoadBucket = 10 * Bucket

// Load holds the capacity of a link and its measured rate in each LoadBucket, both in bits per
// second.
type Load struct {
	Limit float64   `json:"limit"`
	Rates []float64 `json:"rates"`
}

// AttackRecord describes one attack of a run. Its packets are counted in the Series whose class
// equals Name.
type AttackRecord struct {
	Name    string   `json:"name"`
	Vector  string   `json:"vector"`
	Targets []string `json:"targets"` // prefixes
	From    Offset   `json:"from"`
	Until   Offset   `json:"until"`
	// Unanswered is true if the attack must not be mitigated, because its target is protected or
	// the attack is small.
	Unanswered bool `json:"unanswered,omitempty"`
}

// Kind is the type of an Event.
type Kind string

// The kinds of events.
const (
	Signalled         Kind = "signal"    // a detector reported an attack
	Decided           Kind = "decision"  // a mitigation became active
	ApprovalRequested Kind = "asked"     // a mitigation awaits approval
	RulesReceived     Kind = "heard"     // a router received the rules
	Installed         Kind = "installed" // a router enforces the rules
	Removed           Kind = "removed"   // a mitigation ended
	FaultInjected     Kind = "fault"     // the drill injected a fault
	FaultRepaired     Kind = "mended"    // the drill repaired a fault
	Called            Kind = "call"      // an operator received a call
	Acted             Kind = "action"    // an operator or the drill acted
	Paged             Kind = "page"      // the cluster paged about a customer
	Congested         Kind = "circuit"   // the cluster opened an incident for the transit circuit
	Blackholed        Kind = "blackhole" // an edge router got a route that discards all packets
	// Assessed means that the incident's status changed. The event's Name holds the next action
	// that the incident recommends.
	Assessed Kind = "status"
	Noted    Kind = "note"
)

// Event is one entry in the timeline of a run.
type Event struct {
	At   Offset `json:"at"`
	Kind Kind   `json:"kind"`
	// Who names the actor, such as a detector, a policy, a person, a router or the drill.
	Who  string `json:"who,omitempty"`
	Text string `json:"text"`
	// Name is the name that the signal, fault or call has in the scenario.
	Name       string `json:"name,omitempty"`
	Mitigation string `json:"mitigation,omitempty"`
	// Targets holds the prefixes that a signal or a decision applies to.
	Targets []string `json:"targets,omitempty"`
	// Code depends on Kind. It is a verdict's reason code, an operator's action, an alert name or
	// an incident status.
	Code string `json:"code,omitempty"`
	// Rules holds the rules of a Decided event in text form.
	Rules []string `json:"rules,omitempty"`
	// Played is true if the drill performed the action in place of a person.
	Played bool `json:"played,omitempty"`
}

// TrafficKind classifies a class of packets as attack traffic, legitimate traffic or link address
// traffic.
type TrafficKind string

// The kinds of traffic. Wanted means legitimate traffic.
const (
	Attack TrafficKind = "attack"
	Wanted TrafficKind = "wanted"
	// Link is legitimate traffic to or from the address of a customer's link.
	Link TrafficKind = "link"
)

// Series holds the packet counts of one traffic class over time. Sent[i] counts the packets sent in
// the i-th Bucket of the run, and Arrived[i] counts those that reached the customer in that bucket.
// For round-trip traffic, Arrived[i] counts the requests that were sent in that bucket and got a
// response.
type Series struct {
	Class string      `json:"class"`
	Side  TrafficKind `json:"side"`
	// What describes the traffic for the report.
	What string `json:"what,omitempty"`
	// Customer is the customer node that receives the traffic. It is empty if the destination is
	// not a customer.
	Customer string `json:"customer,omitempty"`
	// Asks is true for round-trip traffic: each packet sent is a request, and the field Arrived
	// counts the responses.
	Asks bool `json:"asks,omitempty"`
	// Packets holds examples of the packets that must get through for a round trip to succeed. It
	// is empty if they are unknown.
	Packets []flowspec.Packet `json:"packets,omitempty"`
	Sent    []uint32          `json:"sent"`
	Arrived []uint32          `json:"arrived"`
}

// Measure identifies the quantity that an Objective checks.
type Measure string

// The measures. The first six are durations, which are measured for each attack that should be
// mitigated.
const (
	// Detect is the time from the first packet at the edge to the detector's signal.
	Detect Measure = "detect"
	// Decide is the time from the signal to the decision.
	Decide Measure = "decide"
	// Announce is the time from the decision until the first router receives the rules.
	Announce Measure = "announce"
	// Install is the time from the receipt of the rules until a router enforces them.
	Install Measure = "install"
	// Effect is the time from the first packet at the edge until less than 1 % of the attack
	// reaches the customer.
	Effect Measure = "effect"
	// Answer is the time from the signal until less than 1 % of the attack reaches the customer.
	Answer Measure = "answer"

	// Recover is the time from the saturation of the link to the provider until legitimate traffic
	// to addresses that are not attacked loses less than 1 %.
	Recover Measure = "recover"
	// Arrives is the percentage of a traffic class that arrives in a period.
	Arrives Measure = "arrives"

	// Merged requires that the provider enforces a rule for the targets of several attacks, and that
	// its rules do not change in a period.
	Merged Measure = "merged"
	// CoveredLinks is the number of links that a rule or a blackhole route covered.
	CoveredLinks Measure = "covered_links"
	// CircuitIncidents is the number of incidents that were opened for the transit circuit.
	CircuitIncidents Measure = "circuit_incidents"
	// Blackholes is the number of routes that made an edge router discard all packets to a prefix.
	Blackholes Measure = "blackholes"

	// Loss is the percentage of a legitimate traffic class that is lost.
	Loss Measure = "loss"
	// FalseTriggers is the number of mitigations for addresses that were not attacked.
	FalseTriggers Measure = "false_triggers"
	// Started is the number of mitigations that were created.
	Started Measure = "mitigations"
	// Discards is the number of decisions that include a discard rule.
	Discards Measure = "discards"
	// Blocked requires that no attack packet reaches the customer in a period.
	Blocked Measure = "shut"
	// Verdict is the reason code that the cluster returns for a signal of the scenario.
	Verdict Measure = "verdict"
	// Reaction is the action that operators take after a call.
	Reaction Measure = "action"
	// Truthful requires that the incident status agrees with the loss of legitimate traffic.
	Truthful Measure = "status"
	// Page is the name of the alert that pages about a customer, or "none".
	Page Measure = "page"
)

// Objective is one expectation that a run must meet to pass.
type Objective struct {
	Measure Measure `json:"measure"`
	// Of names the attack, traffic class, signal or call that the objective applies to. If it is
	// empty, the objective applies to every attack or to the whole run. For the measure Blocked, it
	// names an attack.
	Of string `json:"of,omitempty"`
	// Within is the upper limit of a measure that is a duration.
	Within Offset `json:"within,omitempty"`
	// Least and Most are the lower and upper limits of a count or percentage.
	Least float64 `json:"least,omitempty"`
	Most  float64 `json:"most,omitempty"`
	// From and Until delimit the period that the measures Blocked, Arrives and Merged examine.
	From  Offset `json:"from,omitempty"`
	Until Offset `json:"until,omitempty"`
	// Want is the expected verdict code, operator action or alert name.
	Want string `json:"want,omitempty"`
}
