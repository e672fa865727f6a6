package enforcer

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// State is the enforcement state of a rule on this router.
type State string

// The states of a rule.
const (
	Refused   State = "refused"   // not enforced; see Rule.Reason
	Accepted  State = "accepted"  // received, but not yet in the kernel
	Installed State = "installed" // present in the kernel's table
	Hitting   State = "hitting"   // installed, and matched a packet within HitWindow
)

// HitWindow is how long a rule stays in the state Hitting after it last matched a packet.
const HitWindow = 10 * time.Second

// Status is a snapshot of the router's sessions, rules and problems. `tidegate lab edge status`
// prints it.
type Status struct {
	At       time.Time `json:"at"`
	RouterID string    `json:"router_id"`
	// Sessions lists the established sessions, and the closed sessions whose rules are still
	// retained.
	Sessions []Session `json:"sessions"`
	// Rules lists the rules in the order of evaluation, with RTBH routes first.
	Rules []Rule `json:"rules"`
	// Programmed is the time of the last change to the kernel's table. The field Trouble explains
	// why the table is not programmed correctly or why traffic bypasses it, and is empty if there
	// is no such problem.
	Programmed time.Time `json:"programmed,omitzero"`
	Trouble    string    `json:"trouble,omitempty"`
	// The field Doubt explains why some traffic may bypass the rules. The field Offload warns that
	// interfaces merge packets (GRO), and explains how to disable that.
	Doubt   string `json:"doubt,omitempty"`
	Offload string `json:"offload,omitempty"`
	// Firewall warns that connection tracking makes the victim of a fragmented flood lose its
	// legitimate fragments too, and explains how to avoid that.
	Firewall string `json:"firewall,omitempty"`
	// Reported is the time at which a node last accepted a report. ReportTrouble is the error of
	// the latest report, or empty if it succeeded.
	Reported      time.Time `json:"reported,omitzero"`
	ReportTrouble string    `json:"report_trouble,omitempty"`
}

// Problem returns the most serious reason why the rules may not act as announced, or "" if there is
// none.
func (s *Status) Problem() string {
	for i := range s.Rules {
		if why := s.Rules[i].Reason; why != "" {
			return cmp.Or(s.Trouble, why)
		}
	}
	return cmp.Or(s.Trouble, s.Doubt)
}

// Session is a BGP session with a controller.
type Session struct {
	RouterID netip.Addr   `json:"router_id"`
	Remote   string       `json:"remote"`
	ASN      flowspec.ASN `json:"asn"`
	Up       time.Time    `json:"up"`
	Down     time.Time    `json:"down,omitzero"`
	Why      string       `json:"why,omitempty"` // why the session went down
	Rules    int          `json:"rules"`         // number of rules announced
	// KeptUntil is the latest time until which graceful restart (RFC 4724) retains the rules of a
	// closed session.
	KeptUntil time.Time `json:"kept_until,omitzero"`
}

// Rule is the status of one rule on this router.
type Rule struct {
	Key   string `json:"key"`  // as in `tidegate rules -o json`
	Rule  string `json:"rule"` // the rule in text form
	Kind  string `json:"kind"` // flowspec or rtbh
	State State  `json:"state"`
	// Reason explains why the rule is refused or is not enforced exactly as announced.
	Reason string `json:"reason,omitempty"`
	// From lists the router IDs of the controllers that announce the rule, best path first.
	From []netip.Addr `json:"from"`
	MED  uint32       `json:"med"`
	// The field Heard is the time at which the current version of the rule was received. The field
	// Installed is the time at which it was installed in the kernel.
	Heard     time.Time `json:"heard"`
	Installed time.Time `json:"installed,omitzero"`
	// Packets and Bytes count the traffic that has matched the rule. DiscardedPackets and
	// DiscardedBytes count the part of it that was dropped.
	Packets          uint64    `json:"packets"`
	Bytes            uint64    `json:"bytes"`
	DiscardedPackets uint64    `json:"discarded_packets"`
	DiscardedBytes   uint64    `json:"discarded_bytes"`
	LastHit          time.Time `json:"last_hit,omitzero"` // when the counter was last seen to grow
}
