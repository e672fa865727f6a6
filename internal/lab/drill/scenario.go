package drill

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Scenario is an exercise: what comes in, what breaks, who calls, and what is expected of the defence. Read makes one.
type Scenario struct {
	Name  string // that of its file
	Title string
	Story string
	Lasts time.Duration
	// Detector reports the attacks; NoDetector: the scenario's own signals do.
	Detector Detector
	// Documents are applied to the lab's inventory before, and taken back afterwards.
	Documents []*pb.Document
	// Transit is the link to a provider that is limited; nil: there is none.
	Transit *Transit
	// Line is the customer's line that is shaped; nil: there is none.
	Line *Line
	// Wanted goes on beside what Standard has in every scenario.
	Wanted []Flowing
	Steps  []Step // in the order of At
	// Objectives are what is expected.
	Objectives []Objective
}

// Transit is the link from a provider to an edge router. It carries what the Upstream document says, and no more.
type Transit struct {
	Provider, Edge string // nodes
	Upstream       *pb.Upstream
	Router         *pb.Router // the session with the edge router on which the provider is asked
	Filter         *pb.Router // the provider's FlowSpec peer; nil: it has none
	Limit          flowspec.BytesPerSecond
}

// Detector is who reports attacks.
type Detector string

// The detectors.
const (
	Threshold  Detector = "threshold"
	FastNetMon Detector = "fastnetmon"
	Flows      Detector = "flows"
	NoDetector Detector = "none"
)

// words says who reports, for people.
func (d Detector) words() string {
	switch d {
	case Threshold:
		return "the threshold detector"
	case Flows:
		return "the built-in detector"
	case FastNetMon:
		return "FastNetMon"
	default:
		return "the drill itself"
	}
}

// Flowing is wanted traffic from a node of the lab: a Trip that is answered, or a Flow that is not.
type Flowing struct {
	From string
	Side TrafficKind
	Trip *traffic.Trip
	Flow *traffic.Flow
}

func (f *Flowing) class() string {
	if f.Trip != nil {
		return f.Trip.Class
	}
	return f.Flow.Class
}

// to is where it goes: the first address of a prefix.
func (f *Flowing) to() netip.Addr {
	if f.Trip != nil {
		return f.Trip.To
	}
	return f.Flow.Destinations[0].Addr()
}

// words say what flows, for people.
func (f *Flowing) words() string {
	if f.Trip != nil {
		return fmt.Sprintf("%s from %s to %s and back", f.Trip.Kind, f.From, f.Trip.To)
	}
	to := make([]string, len(f.Flow.Destinations))
	for i, d := range f.Flow.Destinations {
		to[i] = strings.TrimSuffix(d.String(), fmt.Sprintf("/%d", d.Addr().BitLen()))
	}
	return fmt.Sprintf("%s from %s to %s", f.Flow.Vector, f.From, strings.Join(to, ", "))
}

// Step is something that happens at a time. Exactly one of the pointers is set.
type Step struct {
	At     time.Duration
	Attack *AttackStep
	Signal *SignalStep
	Fault  *FaultStep
	Apply  *ApplyStep
	Call   *CallStep
}

// AttackStep is an attack with real packets.
type AttackStep struct {
	From string // node
	Flow traffic.Flow
	// Unanswered: nothing may be done about it.
	Unanswered bool
}

// SignalStep is a signal that the drill sends in the name of a detector.
type SignalStep struct {
	Name   string
	Signal *pb.Signal
	Want   string // code of the verdict; empty: whatever it is
}

// FaultStep breaks something, and mends it after Lasts, or at the end of the run if that is 0.
type FaultStep struct {
	What  Fault
	Nodes []string // two for Cut and Part, else one
	Lasts time.Duration
}

// Fault is a way to break something.
type Fault string

// The faults.
const (
	Kill     Fault = "kill"      // a process, with SIGKILL; it is started again afterwards
	Pause    Fault = "pause"     // a process, with SIGSTOP
	Cut      Fault = "cut"       // the links between two nodes, or of a node and the management network
	Part     Fault = "partition" // two nodes that no longer reach each other over the management network
	FillDisk Fault = "fill_disk" // of a controller
)

// Names for nodes that are known only when it happens, and for the network that is no node.
const (
	Leader    = "leader"
	Follower  = "follower"
	Everybody = "controllers" // all of them
	LAN       = "mgmt"        // the management network, for Cut
)

// ApplyStep changes the inventory: a link is added in the middle of an attack.
type ApplyStep struct {
	Documents []*pb.Document
	Why       string
}

// CallStep tells people something, and expects them to act.
type CallStep struct {
	Name   string
	Who    string
	Says   string
	Expect Action
	// On is an address of the mitigation that is to be acted on.
	On string
	// Within is from the call to the action.
	Within time.Duration
	// Match is of the mitigation that the drill starts when it plays the operator, for StartIt; empty: all packets.
	Match string
	// Tried is for Nothing: when the drill plays people, somebody discards all packets to On all the same, and the cluster has to
	// refuse it.
	Tried bool
}

// Action is what an operator can do about a call.
type Action string

// The actions.
const (
	Withdraw Action = "withdraw"
	Approve  Action = "approve"
	Reject   Action = "reject"
	StartIt  Action = "start"
	Nothing  Action = "nothing" // the call asks for what would be wrong
)
