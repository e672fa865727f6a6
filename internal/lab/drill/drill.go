// Package drill rehearses an attack before it comes: a scenario is played in a lab of network namespaces, with real
// packets, a real detector, a cluster at work and edge routers that enforce its rules, while things break and people
// are asked to act. What happened is recorded, scored and reported.
//
// It owns the scenarios (Read), the engine that plays them (Run), the judgement of what was recorded (Judge, a pure
// function) and the report. The lab is package topology's, the packets are package traffic's. `tidegate drill` calls it.
package drill

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Offset is a time since the begin of a run. Its text form is a duration such as 1.25s.
type Offset time.Duration

// MarshalText writes 1.25s.
func (o Offset) MarshalText() ([]byte, error) { return []byte(time.Duration(o).String()), nil }

// UnmarshalText reads what MarshalText writes.
func (o *Offset) UnmarshalText(b []byte) error {
	d, err := time.ParseDuration(string(b))
	*o = Offset(d)
	return err
}

// String is short, for people: 1.25 s, 80 ms.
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

// Bucket is the time that one number of a Series speaks of.
const Bucket = Offset(10 * time.Millisecond)

// Record is a run as it was measured, whole: Judge needs nothing besides. It is what is kept on disk.
type Record struct {
	// Format is that of this structure; a later one is refused.
	Format   int       `json:"format"`
	Scenario string    `json:"scenario"`
	Title    string    `json:"title"`
	Story    string    `json:"story,omitempty"`
	Began    time.Time `json:"began"`
	Lasted   Offset    `json:"lasted"`
	// Where says in words what was tried: a lab, or a cluster that was only asked.
	Where string `json:"where"`
	// Detector says in words who reported the attacks.
	Detector string `json:"detector"`
	// Program is the version that was tried.
	Program    string      `json:"program,omitempty"`
	Attacks    []Attacked  `json:"attacks,omitempty"`
	Routers    []Tried     `json:"routers,omitempty"`
	Objectives []Objective `json:"objectives"`
	Events     []Event     `json:"events"`
	Traffic    []Series    `json:"traffic,omitempty"`
	// Transit is the link to a provider, if the scenario limits it.
	Transit *Load `json:"transit,omitempty"`
	// Line is the bits per second to which the scenario shapes a customer's line; 0: it shapes none.
	Line float64 `json:"line,omitempty"`
	// Broken says why the run could not be played to its end; empty: it was.
	Broken string `json:"broken,omitempty"`
}

// RecordFormat is the number of the present Record.
const RecordFormat = 1

// LoadBucket is the time that one number of a Load speaks of.
const LoadBucket = 10 * Bucket

// Load is how full a link was. Rates are in bits per second.
type Load struct {
	Limit float64   `json:"limit"`
	Rates []float64 `json:"rates"`
}

// Attacked is an attack of a run. Its packets are counted under its name.
type Attacked struct {
	Name    string   `json:"name"`
	Vector  string   `json:"vector"`
	Targets []string `json:"targets"` // prefixes
	From    Offset   `json:"from"`
	Until   Offset   `json:"until"`
	// Unanswered: nothing may be done about it, since its target is protected or since it is small.
	Unanswered bool `json:"unanswered,omitempty"`
}

// Kind is what an Event is.
type Kind string

// The kinds of events.
const (
	Signalled Kind = "signal"    // a detector reported
	Decided   Kind = "decision"  // a mitigation began, or a step of it
	Asked     Kind = "asked"     // a decision awaits a second person
	Heard     Kind = "heard"     // a router heard a rule
	Installed Kind = "installed" // a router has a rule at work
	Removed   Kind = "removed"   // a mitigation ended
	Broke     Kind = "fault"     // the drill broke something
	Mended    Kind = "mended"    // the drill mended it
	Called    Kind = "call"      // somebody is told something, and expected to act
	Acted     Kind = "action"    // somebody acted
	Paged     Kind = "page"      // the cluster paged about a customer
	Assessed  Kind = "status"    // the status of the incident changed; Name is its next action
	Noted     Kind = "note"
)

// Event is one thing that happened.
type Event struct {
	At   Offset `json:"at"`
	Kind Kind   `json:"kind"`
	// Who is a detector, a policy, a person, a router or the drill.
	Who  string `json:"who,omitempty"`
	Text string `json:"text"`
	// Name is that of the signal, fault or call in the scenario.
	Name       string `json:"name,omitempty"`
	Mitigation string `json:"mitigation,omitempty"`
	// Targets are what a signal or a decision is about: prefixes.
	Targets []string `json:"targets,omitempty"`
	// Code is that of the verdict.
	Code string `json:"code,omitempty"`
	// Rules are those of a decision.
	Rules []string `json:"rules,omitempty"`
	// Played: the drill did what is expected of a person.
	Played bool `json:"played,omitempty"`
}

// TrafficKind says what a class of packets is to the defence.
type TrafficKind string

// The sides.
const (
	Attack TrafficKind = "attack"
	Wanted TrafficKind = "wanted"
	Link   TrafficKind = "link" // wanted, to or from the address of a customer's link
)

// Series counts the packets of one class. Sent[i] are those that left between i and i+1 times Bucket after the begin of
// the run; Arrived are those that came to the customer in that time, or for what asks and wants an answer those that
// were sent in that time and answered.
type Series struct {
	Class string      `json:"class"`
	Side  TrafficKind `json:"side"`
	// What says in words which packets these are.
	What string `json:"what,omitempty"`
	// Customer is the node that it goes to; empty: it goes to none.
	Customer string `json:"customer,omitempty"`
	// Asks: each packet sent wants an answer, and Arrived counts those.
	Asks bool `json:"asks,omitempty"`
	// Packets are examples of what must pass for an answer; none: it is not known.
	Packets []flowspec.Packet `json:"packets,omitempty"`
	Sent    []uint32          `json:"sent"`
	Arrived []uint32          `json:"arrived"`
}

// Measure is what an Objective bounds.
type Measure string

// The measures. The first six are times, of each attack that is to be answered.
const (
	Detect   Measure = "detect"   // first packet at the edge to the detector's signal
	Decide   Measure = "decide"   // signal to decision
	Announce Measure = "announce" // decision to the first router that heard the rules
	Install  Measure = "install"  // heard to at work in that router
	Effect   Measure = "effect"   // first packet at the edge to less than 1 % of the attack at the customer
	Answer   Measure = "answer"   // signal to less than 1 % of the attack at the customer

	Recover Measure = "recover" // the link to the provider is full to less than 1 % of loss, of all but what goes to the attacked addresses
	Arrives Measure = "arrives" // share of a class that arrives in a span of time, in percent

	Loss     Measure = "loss"           // of a wanted class, in percent
	False    Measure = "false_triggers" // mitigations of addresses that no attack was on
	Started  Measure = "mitigations"    // how many began, at least and at most
	Discards Measure = "discards"       // decisions with a rule that discards, at most
	Shut     Measure = "shut"           // attack packets at the customer in a span of time
	Verdict  Measure = "verdict"        // code that answers a signal of the scenario
	Reaction Measure = "action"         // what people are expected to do after a call
	Truthful Measure = "status"         // the status agrees with what the legitimate traffic suffers
	Page     Measure = "page"           // the alert that pages about a customer, or none
)

// Objective is one thing that is expected of the defence.
type Objective struct {
	Measure Measure `json:"measure"`
	// Of is the attack, class, signal or call that it is about; empty: every attack, or the run. Of Shut it is an attack.
	Of string `json:"of,omitempty"`
	// Within bounds a time.
	Within Offset `json:"within,omitempty"`
	// Least and Most bound a number.
	Least float64 `json:"least,omitempty"`
	Most  float64 `json:"most,omitempty"`
	// From and Until are the span of Shut and Arrives.
	From  Offset `json:"from,omitempty"`
	Until Offset `json:"until,omitempty"`
	// Want is the code of a verdict, the action, or the alert.
	Want string `json:"want,omitempty"`
}
