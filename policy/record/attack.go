package record

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// Attack is the stored state of an attack that a detector reported. It is used to recognise
// repeated signals and to process the end of the attack. The fields that are read for every signal
// on the same target come first, so that they are adjacent in memory.
type Attack struct {
	Source   string
	AttackID string
	At       time.Time // time of the log entry that last changed it
	Ended    bool
	// Unanswered is true if no action was taken because too few detectors reported the attack or
	// the confidence was too low. Such a record is removed after AttackWindow.
	Unanswered bool
	// Targets, Vector and Confidence come from the last recorded signal. Old raft logs lack these
	// fields, so an attack from such a log cannot confirm another detector's signal.
	Targets    []netip.Prefix // minimal list of CIDRs
	Vector     attack.Vector
	Confidence float64
	// Mitigation is the mitigation that the attack caused. It is zero after the attack has ended.
	Mitigation MitigationID
	// Seq is the sequence number of the last signal that changed the State. When the attack's
	// mitigation is renewed, Seq is set to that of the latest known signal.
	Seq    uint64
	Digest [32]byte // SHA-256 of the signal numbered Seq

	Signatures AttackSignatures `level:"5"`
}

// AttackSignatures holds the data of an attack with which later signals are compared: the traffic
// that the attack's detector would discard, and the traffic of mitigations that operators withdrew.
type AttackSignatures struct {
	PartOf string `level:"5"` // see attack.Signal
	// Discards holds the matches that the detector reported for discarding: either its clean
	// signatures, which spare legitimate traffic, or the matches of its proposal.
	Discards  []flowspec.Match `level:"5"`
	Withdrawn []Withdrawal     `level:"5"`
}

// Withdrawal describes the traffic of a withdrawn mitigation, which the operator does not want
// filtered.
type Withdrawal struct {
	Mitigation MitigationID     `level:"5"`
	Vector     attack.Vector    `level:"5"`
	Targets    []netip.Prefix   `level:"5"`
	Matches    []flowspec.Match `level:"5"`
}

// Compare orders attacks by the length of the source name, then by source, then by attack ID.
func (a *Attack) Compare(o *Attack) int {
	return cmp.Or(cmp.Compare(len(a.Source), len(o.Source)), cmp.Compare(a.Source, o.Source), cmp.Compare(a.AttackID, o.AttackID))
}

// IsCause reports whether c refers to the attack a.
func (a *Attack) IsCause(c Cause) bool { return a.Source == c.Source && a.AttackID == c.AttackID }
