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

// Scenario describes one drill: its traffic, faults, calls to operators and objectives. Read
// creates it from a file.
type Scenario struct {
	Name  string // file name without the extension
	Title string
	Story string
	Lasts time.Duration
	// Detector selects the detector that reports the attacks. With NoDetector, only the scenario's
	// own signal steps report attacks.
	Detector Detector
	// Documents are applied to the lab's inventory before the run, and reverted afterwards.
	Documents []*pb.Document
	// Transit is the rate-limited link to a provider, or nil if there is none.
	Transit *Transit
	// Line is the shaped customer line, or nil if there is none.
	Line *Line
	// Wanted is the legitimate traffic that runs in addition to the standard traffic of every
	// scenario.
	Wanted []TrafficSource
	Steps  []Step // sorted by At
	// Objectives are the expectations that a run must meet to pass.
	Objectives []Objective
}

// Transit describes the link from a provider to an edge router. The link is limited to the capacity
// in the Upstream document.
type Transit struct {
	Provider, Edge string // node names
	Upstream       *pb.Upstream
	// Router is the BGP session with the edge router over which the cluster sends its requests for
	// the provider.
	Router *pb.Router
	// Filter is the provider's FlowSpec peer, or nil if it has none.
	Filter *pb.Router
	Limit  flowspec.BytesPerSecond
	// Centre is the outside scrubbing centre, or nil if there is none. CentreRouter is the BGP
	// session with the edge router over which the cluster sends its diversion routes.
	Centre       *pb.Upstream
	CentreRouter *pb.Router
}

// Detector identifies the detector that reports a scenario's attacks.
type Detector string

// The detectors.
const (
	Threshold  Detector = "threshold"
	FastNetMon Detector = "fastnetmon"
	Flows      Detector = "flows"
	NoDetector Detector = "none"
)

// description returns the detector's name for display.
func (d Detector) description() string {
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

// TrafficSource describes traffic that a lab node sends. Exactly one of Trip (requests with
// responses) and Flow (one-way packets) is set.
type TrafficSource struct {
	From string
	Side TrafficKind
	Trip *traffic.Trip
	Flow *traffic.Flow
}

func (f *TrafficSource) class() string {
	if f.Trip != nil {
		return f.Trip.Class
	}
	return f.Flow.Class
}

// destination returns the destination address. For a flow, this is the first address of its first
// prefix.
func (f *TrafficSource) destination() netip.Addr {
	if f.Trip != nil {
		return f.Trip.To
	}
	return f.Flow.Destinations[0].Addr()
}

// description returns a short description of the traffic for the report.
func (f *TrafficSource) description() string {
	if f.Trip != nil {
		return fmt.Sprintf("%s from %s to %s and back", f.Trip.Kind, f.From, f.Trip.To)
	}
	to := make([]string, len(f.Flow.Destinations))
	for i, d := range f.Flow.Destinations {
		to[i] = strings.TrimSuffix(d.String(), fmt.Sprintf("/%d", d.Addr().BitLen()))
	}
	return fmt.Sprintf("%s from %s to %s", f.Flow.Vector, f.From, strings.Join(to, ", "))
}

// Step is one entry of a scenario's timeline. Exactly one of its pointers is set.
type Step struct {
	At     time.Duration
	Attack *AttackStep
	Signal *SignalStep
	Fault  *FaultStep
	Apply  *ApplyStep
	Call   *CallStep
	// Request sends the provider the output of "tidegate upstream request".
	Request *RequestStep
}

// RequestStep has the provider apply the filters that the cluster requests for the transit circuit.
type RequestStep struct {
	Upstream string // name of the Upstream document
}

// AttackStep is an attack with real packets.
type AttackStep struct {
	From string // name of the sending node
	Flow traffic.Flow
	// Unanswered is true if the attack must not be mitigated.
	Unanswered bool
}

// SignalStep is a signal that the drill sends as if it were a detector.
type SignalStep struct {
	Name   string
	Signal *pb.Signal
	// Want is the expected verdict code. If it is empty, the verdict is not checked in the lab.
	Want string
}

// FaultStep injects a fault. The fault is repaired after the duration in the field Lasts, or at the
// end of the run if that is 0.
type FaultStep struct {
	What Fault
	// Nodes holds two names for Cut and Partition, and one name for other faults.
	Nodes []string
	Lasts time.Duration
}

// Fault is a type of failure that a scenario can inject.
type Fault string

// The faults.
const (
	// Kill sends SIGKILL to a node's process. The repair restarts it.
	Kill Fault = "kill"
	// Pause sends SIGSTOP to a node's process.
	Pause Fault = "pause"
	// Cut disconnects the links between two nodes, or between a node and the management network.
	Cut Fault = "cut"
	// Partition keeps two nodes from reaching each other over the management network.
	Partition Fault = "partition"
	// FillDisk fills a controller's data disk.
	FillDisk Fault = "fill_disk"
)

// Placeholders that a fault can use instead of a node name. Leader and Follower are resolved when
// the fault is injected.
const (
	Leader         = "leader"
	Follower       = "follower"
	AllControllers = "controllers" // every node of the cluster
	LAN            = "mgmt"        // the management network, for Cut
)

// ApplyStep changes the inventory during a run, for example to add a link in the middle of an
// attack.
type ApplyStep struct {
	Documents []*pb.Document
	Why       string
}

// CallStep simulates a phone call to the operators, and specifies the action that they should take.
type CallStep struct {
	Name   string
	Who    string
	Says   string
	Expect Action
	// On is an address or prefix that selects the mitigation to act on, or the target of a new one.
	On string
	// Within is the time allowed between the call and the action.
	Within time.Duration
	// Match is the packet match that the drill uses when it acts as the operator and performs the
	// action StartMitigation. If it is empty, all packets match.
	Match string
	// Upstream names the provider or scrubbing centre that the drill asks when it starts or tries to
	// start a mitigation. If it is empty, the mitigation discards packets on the edge routers.
	Upstream string
	// Tried applies only if the call expects no action (Expect is Nothing). If it is true and the
	// drill acts as the operator, the drill tries anyway to discard all packets to the target in
	// the field On, and the cluster must refuse.
	Tried bool
}

// Action is an operator's response to a call.
type Action string

// The actions.
const (
	Withdraw        Action = "withdraw"
	Approve         Action = "approve"
	Reject          Action = "reject"
	StartMitigation Action = "start"
	Nothing         Action = "nothing" // the caller's request must be ignored
)
