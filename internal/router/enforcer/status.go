package enforcer

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// State is how far a rule has come on this router.
type State string

// The states of a rule.
const (
	Refused   State = "refused"   // heard, and not enforced; Rule.Reason says why
	Accepted  State = "accepted"  // heard, and not in the kernel yet
	Installed State = "installed" // in the kernel
	Hitting   State = "hitting"   // in the kernel, and packets met it within HitFor
)

// HitFor is how long after its last packet a rule still counts as hitting.
const HitFor = 10 * time.Second

// Status is what the router knows of itself, as `tidegate lab edge status` prints it.
type Status struct {
	At       time.Time `json:"at"`
	RouterID string    `json:"router_id"`
	Sessions []Session `json:"sessions"` // those that are up, and those that are down whose rules are still kept
	Rules    []Rule    `json:"rules"`    // in the order in which they are applied, RTBH routes first
	// Programmed is when the table in the kernel was changed last; Trouble is why it is not as it should be, empty if it is.
	Programmed time.Time `json:"programmed,omitzero"`
	Trouble    string    `json:"trouble,omitempty"`
	// Doubt is why some traffic may bypass the rules. Offload says that interfaces merge packets, and how to turn that off.
	Doubt   string `json:"doubt,omitempty"`
	Offload string `json:"offload,omitempty"`
	// Firewall says that the victim of a fragmented flood loses its other fragments too, and how to avoid that.
	Firewall string `json:"firewall,omitempty"`
	// Reported is when a node took the evidence last; ReportTrouble is why the last attempt failed, empty if it did not.
	Reported      time.Time `json:"reported,omitzero"`
	ReportTrouble string    `json:"report_trouble,omitempty"`
}

// Problem returns the most serious reason why the rules may not act as announced; empty if there is none.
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
	Why      string       `json:"why,omitempty"` // it went down
	Rules    int          `json:"rules"`         // that it announces
	// KeptUntil is how long its rules outlive it at most, by graceful restart (RFC 4724).
	KeptUntil time.Time `json:"kept_until,omitzero"`
}

// Rule is one rule on this router.
type Rule struct {
	Key    string `json:"key"`  // as `tidegate rules -o json` has it
	Rule   string `json:"rule"` // in text form
	Kind   string `json:"kind"` // flowspec or rtbh
	State  State  `json:"state"`
	Reason string `json:"reason,omitempty"` // it is refused, or differs from what was announced
	// From are the router ids of the controllers that announce it, the one whose word counts first.
	From []netip.Addr `json:"from"`
	MED  uint32       `json:"med"`
	// Heard is when the present version was heard, Installed when it was in the kernel.
	Heard     time.Time `json:"heard"`
	Installed time.Time `json:"installed,omitzero"`
	// Packets and Bytes met the rule since it was installed; the Discarded ones of them went no further.
	Packets          uint64    `json:"packets"`
	Bytes            uint64    `json:"bytes"`
	DiscardedPackets uint64    `json:"discarded_packets"`
	DiscardedBytes   uint64    `json:"discarded_bytes"`
	LastHit          time.Time `json:"last_hit,omitzero"` // when the counter was last seen to have grown
}
