package policy

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Change is one modification of the State that is recorded in the raft log. Changes record the
// results of decisions, never their inputs, so that newer code replays an old log to the same
// State.
//
// The implementations are *PutDocument, *DeleteDocument, *PutMitigation, *EndMitigation,
// *PutAttack, *PutResult, *PutOrder, *PutLease, *PutFreeze, *EndFreeze, *PutQuarantine,
// *EndQuarantine, *BeginAudit, *PutToken, *RevokeToken, *PutLevel, *PutMember, *RemoveMember,
// *MoveLeader, *PutQuarantinedRule, *EndQuarantinedRule, *NoteDifferences, *RevokeSignIns,
// *RevokeCertificate, *PutScrubberStatus, *PutException, *PutMailedAlert, *PutQualification,
// *PutQualificationRun, *PutDetectionMode, *PutLegacyConfidence, *NoteMailed, *NoteLinkDay,
// *PutLinks, *PutLinkPlan, *PutLinkBlock and *PutLetter.
type Change interface{ isChange() }

// PutDocument adds or replaces a document.
type PutDocument struct{ Document inventory.Document }

// DeleteDocument removes a document.
type DeleteDocument struct{ Ref inventory.DocumentRef }

// PutMitigation adds a mitigation, or replaces its whole record.
type PutMitigation struct{ Mitigation *Mitigation }

// EndMitigation ends a mitigation that has not ended yet. It omits all data that the State already
// has, so that ten thousand of these changes fit into one raft log entry. State.Apply derives the
// final record from the stored one, and sets EndedAt to the entry's time.
type EndMitigation struct {
	ID    MitigationID
	Cause EndCause
	By    Principal // defaults to Entry.By
	Note  string    // defaults to Entry.Reason
}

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

// PutAttack adds or replaces the record of an attack.
type PutAttack struct{ Attack Attack }

// Result is the stored response to a write request, which is returned again if the request is
// repeated. At most MaxResults results are kept, each for 24 hours as measured by the times of the
// log entries.
type Result struct {
	RequestID RequestID
	By        Principal
	// Digest is the hash of the request. A different request with the same ID is refused.
	Digest  [32]byte
	Index   Index // index of the write's log entry
	At      time.Time
	Verdict Verdict
	// Mitigations lists the mitigations that the write started, changed or ended.
	Mitigations []MitigationID
}

// PutResult stores the response to a write. State.Apply sets Index and At.
type PutResult struct{ Result Result }

// PutLease records that a leader with a quorum was alive at the entry's time.
type PutLease struct{}

func (*PutDocument) isChange()    {}
func (*DeleteDocument) isChange() {}
func (*PutMitigation) isChange()  {}
func (*EndMitigation) isChange()  {}
func (*PutAttack) isChange()      {}
func (*PutResult) isChange()      {}
func (*PutLease) isChange()       {}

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
