// Package record defines the values that the replicated state stores: mitigations, attacks, pending
// requests, exceptions, tokens, members and the like, with the methods that need no State. Package
// policy holds them in its tables and defines the changes that write them.
//
// The package is deterministic. Values obtained from a State must not be modified.
package record

import (
	"fmt"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/reason"
)

// MitigationList formats mitigation IDs for use in a message, such as "M3, M7".
func MitigationList(ids []MitigationID) string { return reason.List(ids, mitigationText) }

func mitigationText(id MitigationID) string { return fmt.Sprintf("M%d", id) }

// RoundMeasured rounds a measured rate for display, to three significant digits in bits per second.
func RoundMeasured(r flowspec.BytesPerSecond) flowspec.BytesPerSecond {
	bits, err := strconv.ParseFloat(strconv.FormatFloat(8*float64(r), 'g', 3, 64), 64)
	if err != nil {
		return r
	}
	return flowspec.BytesPerSecond(bits / 8)
}

// RouteWord returns the noun that messages use for a route of kind k.
func RouteWord(k wanted.Kind) string {
	if k == wanted.FlowSpec {
		return "rule"
	}
	return "blackhole route"
}

// Freeze suspends automatic mitigation so that operators make the decisions. During a freeze,
// policies do not start or escalate mitigations, and do not reactivate those in phase Ending.
// Active mitigations are renewed, ended, expired, withdrawn and narrowed as usual, and operators
// can still start new ones.
type Freeze struct {
	By     Principal
	Reason string
	Since  time.Time
	Until  time.Time // zero if there is no time limit
}

// HoldsAt reports whether the freeze is still in effect at t.
func (f Freeze) HoldsAt(t time.Time) bool { return f.Until.IsZero() || t.Before(f.Until) }

// Limits of cluster membership.
const (
	// MaxMembers is the maximum number of cluster members. Each additional member slows down
	// decisions, and members beyond the fifth do not make the cluster safer.
	MaxMembers = 9
	// MaxRemovedMembers is the number of removed members that the State keeps. The earliest removed
	// member is dropped first.
	MaxRemovedMembers = 64
)

// Member is a current or former node of the cluster. The State defines the membership, and the
// leader updates the raft configuration to match it.
type Member struct {
	Name        string // name in the node's certificate
	RaftAddress string // host:port that other nodes dial
	APIAddress  string // host:port of the gRPC API
	Since       time.Time
	By          Principal // principal that added the member
	Removed     time.Time // zero for a current member
	RemovedBy   Principal
	Why         string // reason for the removal
}

// Voter is a voting member as seen by the leader. Answers is true if the member has responded
// recently, and Leads is true for the leader itself.
type Voter struct {
	Name    string
	Answers bool
	Leads   bool
}

// Index is the position of an entry in the replicated log.
type Index uint64

// Principal identifies the caller by the name in its certificate. It has the form role/name, such
// as "operator/alice", or customer/CUSTOMER/NAME for a customer's user.
type Principal = ident.Principal

// Quarantine marks a detector as untrusted, so that its signals neither start nor escalate
// mitigations. Its existing mitigations stay active while their attacks are reported, and for their
// lifetime after that. Its signals that report the end of an attack are still honoured.
type Quarantine struct {
	Source    string // the detector's name
	By        Principal
	Reason    string
	Since     time.Time
	Until     time.Time // zero if there is no time limit
	Automatic bool      // imposed by the leader itself
}
