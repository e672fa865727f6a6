package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// The data that shows which IDs were assigned after a backup may be lost. A restore therefore skips
// restoreIDGap IDs for bursts, and restoreIDsPerSecond for the age of the backup, which is far above
// the average rate of any network. The age also separates two restores of one backup.
const (
	restoreIDGap        = 100_000
	restoreIDsPerSecond = 10
)

// keptBlockPrefixes is the number of prefixes in each block that a restore adds. It is within the
// limit for a document.
const keptBlockPrefixes = 4096

// OldData is what a node had stored before a restore.
type OldData struct {
	State *policy.State // nil if there is none
	// Index is that of the last entry that a leader wrote. It differs from the index of the State if
	// that comes from an unconfirmed restore.
	Index record.Index
}

// since returns the old State, or nil if there is none or it is older than the backup.
func (o OldData) since(backup *policy.State) *policy.State {
	if o.State == nil || o.State.At().Before(backup.At()) {
		return nil
	}
	return o.State
}

// Kept describes what a restore has taken over from the old data.
type Kept struct {
	Revocations int // of certificates, tokens and sign-ins
	Protected   []netip.Prefix
	Blocks      []string // names of the ProtectedBlocks that hold Protected
}

// restoredState returns the State of the backup with the given members, with the revocations and
// protected addresses of the old data, and with unused IDs. The audit chain records the restore.
func restoredState(b *Backup, old OldData, members []Member, now time.Time) (*policy.State, Kept, error) {
	var kept Kept
	s, err := withUnusedIDs(b.State, old.State, now)
	if err != nil {
		return nil, kept, err
	}
	e := policy.Entry{
		Index: max(s.Index(), old.Index) + restoreIndexGap, At: s.At(), By: "member/restore", Digest: b.Digest,
		Reason: fmt.Sprintf("restored from the backup of entry %d, made by %s", b.Index, b.Node),
	}
	newer := old.since(s)
	if newer == nil {
		s, err = s.Apply(e, memberChanges(s, members))
		return s, kept, err
	}
	if s.Level() < policy.LevelMin { // An earlier level may be unable to hold what is kept.
		if s, err = s.Apply(e, decide.Decide(s, &decide.FinalizeRequest{Level: policy.LevelMin}, e).Changes); err != nil {
			return nil, kept, err
		}
	}
	revocations := missingRevocations(s, newer)
	kept.Revocations = len(revocations)
	kept.Protected = space.Subtract(protectedPrefixes(newer), protectedPrefixes(s))
	e.At = newer.At()
	if s, err = s.Apply(e, append(memberChanges(s, members), revocations...)); err != nil || len(kept.Protected) == 0 {
		return s, kept, err
	}
	// The decision also takes the addresses out of the backup's mitigations.
	var request decide.ApplyRequest
	for prefixes := range slices.Chunk(kept.Protected, keptBlockPrefixes) {
		name := fmt.Sprintf("restored-%d-%d", e.Index, len(kept.Blocks)+1)
		kept.Blocks = append(kept.Blocks, name)
		// Unlike the other purposes, this one puts the addresses into no generated filter.
		request.Documents = append(request.Documents, &inventory.ProtectedBlock{
			Name: name, Kind: inventory.BlockCustomerEdge, Prefixes: prefixes, Note: "protected after the backup that was restored",
		})
	}
	e.Reason = "addresses that were protected after the restored backup"
	d := decide.Decide(s, &request, e)
	if d.Verdict.Kind != record.Mitigated {
		return nil, kept, fmt.Errorf("cannot keep %s protected: %s", space.List(kept.Protected), d.Verdict.Reason.Text)
	}
	s, err = s.Apply(e, d.Changes)
	return s, kept, err
}

// withUnusedIDs returns s with the next IDs of mitigations and approvals above any that were assigned
// since. The argument old may be nil.
func withUnusedIDs(s, old *policy.State, now time.Time) (*policy.State, error) {
	gap := restoreIDGap + restoreIDsPerSecond*uint64(max(now.Sub(s.At()), 0)/time.Second)
	var used policy.MetaRecord
	if old != nil {
		for r := range old.Records() {
			if meta, ok := r.(*policy.MetaRecord); ok { // It is the first record.
				used = *meta
				break
			}
		}
	}
	return policy.Restore(func(yield func(policy.Record, error) bool) {
		for r := range s.Records() {
			if meta, ok := r.(*policy.MetaRecord); ok {
				meta.NextID = max(meta.NextID+record.MitigationID(gap), used.NextID)
				meta.NextOrder = max(meta.NextOrder+record.ApprovalID(gap), used.NextOrder)
			}
			if !yield(r, nil) {
				return
			}
		}
	})
}

// memberChanges returns the changes that give s exactly the given members.
func memberChanges(s *policy.State, members []Member) []policy.Change {
	if s.Level() < policy.LevelMin && s.MemberCount() == 0 {
		// The oldest levels hold no members. The leader records them after it has raised the level.
		return []policy.Change{&policy.PutLease{}}
	}
	var changes []policy.Change
	for _, m := range members {
		changes = append(changes, &policy.PutMember{Member: record.Member{Name: m.ID, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}})
	}
	for m := range s.Members() {
		if !slices.ContainsFunc(members, func(o Member) bool { return o.ID == m.Name }) {
			changes = append(changes, &policy.RemoveMember{Name: m.Name})
		}
	}
	return changes
}

// missingRevocations returns the changes that revoke in s what is revoked in the newer State.
func missingRevocations(s, newer *policy.State) []policy.Change {
	var changes []policy.Change
	for r := range newer.Records() {
		switch r := r.(type) {
		case *policy.RevokeCertificate:
			if !s.CertificateRevoked(r.Identity, r.Serial) {
				changes = append(changes, r)
			}
		case *policy.RevokeSignIns:
			if r.At.After(s.At()) {
				changes = append(changes, &policy.RevokeSignIns{Name: r.Name})
			}
		}
	}
	// A revoked token is forgotten after a while, and its name can be used again.
	mayBeForgotten := newer.At().Sub(s.At()) >= record.TokenMemory
	for t := range s.Tokens() {
		later, known := newer.Token(t.Name)
		isRevoked := !later.Revoked.IsZero() && later.Hash == t.Hash || later.Created.After(t.Created) || !known && mayBeForgotten
		if isRevoked && t.Revoked.IsZero() {
			changes = append(changes, &policy.RevokeToken{Name: t.Name})
		}
	}
	return changes
}

// protectedPrefixes returns the links and the prefixes of the protected blocks in s.
func protectedPrefixes(s *policy.State) []netip.Prefix {
	var out []netip.Prefix
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		for _, e := range s.ProtectedOverlapping(netip.PrefixFrom(all, 0)) {
			out = append(out, e.Prefix)
		}
	}
	return out
}
