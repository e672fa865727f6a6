package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// JoinRequest adds a node to the cluster. The caller must already have contacted the node.
type JoinRequest struct{ Member record.Member } // only the name and addresses are used

// RecordRequest stores the configured members in a State that does not list any yet, or updates the
// addresses of a cluster's only member.
type RecordRequest struct{ Members []record.Member }

// RemoveRequest removes a member from the cluster.
type RemoveRequest struct {
	Name string
	// Voters lists all current raft voters. The leader fills it in.
	Voters []record.Voter `json:"-"`
}

// MoveLeaderRequest transfers raft leadership to another member.
type MoveLeaderRequest struct {
	// The field To names the new leader. If it is empty, any eligible member may take over.
	To string
	// Voters lists all current raft voters. The leader fills it in.
	Voters []record.Voter `json:"-"`
}

// IsRequest marks the type as a request.
func (*JoinRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*RecordRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*RemoveRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*MoveLeaderRequest) IsRequest() {}

// DecideMembership evaluates requests about cluster membership, leadership and the cluster level.
// It returns false for any other type of request.
func DecideMembership(s *policy.State, r decision.Request) (decision.Decision, bool) {
	switch r := r.(type) {
	case *FinalizeRequest:
		return decideFinalize(s, r), true
	case *RecordRequest:
		return decideRecordMembers(s, r), true
	case *JoinRequest:
		return decideJoin(s, &r.Member), true
	case *RemoveRequest:
		return decideRemoveMember(s, r), true
	case *MoveLeaderRequest:
		return decideMoveLeader(s, r), true
	}
	return decision.Decision{}, false
}

func decideRecordMembers(s *policy.State, r *RecordRequest) decision.Decision {
	d := decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("the members are already recorded")}}
	if s.MemberCount() > 0 && (len(r.Members) != 1 || !s.Moved(r.Members[0])) {
		return d
	}
	for _, m := range r.Members {
		d.Changes = append(d.Changes, &policy.PutMember{Member: record.Member{Name: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}})
	}
	return d
}

func decideJoin(s *policy.State, m *record.Member) decision.Decision {
	var vs decision.Violations
	if !inventory.IsName(m.Name) {
		vs.Add("name", "use only letters, digits, dots, dashes and underscores", "%q is not a valid name", inventory.Clip(m.Name))
	}
	if m.RaftAddress == "" || m.APIAddress == "" {
		vs.Add("api_address", "write the host:port at which the other nodes can reach this node", "the raft address or the API address is missing")
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	for old := range s.Members() {
		switch {
		case old.Name == m.Name && old.RaftAddress == m.RaftAddress && old.APIAddress == m.APIAddress:
			return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf(
				"%s is already a member with these addresses", m.Name)}}
		case old.Name != m.Name && (old.RaftAddress == m.RaftAddress || old.APIAddress == m.APIAddress):
			return decision.Refusef(reason.MemberExists, "%s already uses the address %s or %s: give %s addresses of its own, or remove %s first",
				old.Name, m.RaftAddress, m.APIAddress, m.Name, old.Name)
		}
	}
	if old, known := s.Member(m.Name); (!known || !old.Removed.IsZero()) && s.MemberCount() >= record.MaxMembers {
		return decision.Refusef(reason.MemberLimit, "the cluster has %d members, and the maximum is %d: remove one first",
			s.MemberCount(), record.MaxMembers)
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.MemberJoins.Textf("%s is a member now: "+
			"it receives the log, announces the same routes as the other nodes, and votes once it has caught up", m.Name)},
		Changes: []policy.Change{&policy.PutMember{Member: record.Member{Name: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}}},
	}
}

// decideRemoveMember evaluates the removal of a member. It refuses if the remaining voters would
// lack a quorum.
func decideRemoveMember(s *policy.State, r *RemoveRequest) decision.Decision {
	m, ok := s.Member(r.Name)
	switch {
	case !ok:
		return decision.Refusef(reason.UnknownMember, "%q is not a member; the members are %s", inventory.Clip(r.Name), memberNamesText(s))
	case !m.Removed.IsZero():
		return decision.Observef(reason.NothingToDo, 0, "%s was removed by %s at %s", m.Name, m.RemovedBy, m.Removed.UTC().Format(time.RFC3339))
	}
	// The raft configuration follows the State with a short delay. Until then a removed member is
	// still a voter but may already be shut down, so it counts toward the quorum size and not as
	// responding.
	var remaining, leaving, responding []string
	for _, v := range r.Voters {
		switch {
		case v.Name == r.Name:
			continue
		case wasRemoved(s, v.Name):
			leaving = append(leaving, v.Name)
			continue
		}
		remaining = append(remaining, v.Name)
		if v.Answers {
			responding = append(responding, v.Name)
		}
	}
	need := len(remaining)/2 + 1
	switch {
	case len(remaining) == 0:
		return decision.Refusef(reason.QuorumLost, "cannot remove %s: it is the only voting member", m.Name)
	case len(responding) < need:
		return decision.Refusef(reason.QuorumLost, "removing %s would lose the quorum: of the remaining voters (%s), %s, and the quorum is %d; "+
			"restart the others first, or remove an unreachable member instead",
			m.Name, strings.Join(remaining, ", "), respondersText(responding), need)
	case len(responding) < (len(remaining)+len(leaving))/2+1:
		return decision.Refusef(reason.QuorumLost,
			"%s was removed a moment ago and still votes: removing %s as well could lose the quorum; try again in a few seconds",
			strings.Join(leaving, ", "), m.Name)
	}
	text := fmt.Sprintf("%s is removed; %s left to vote: %s", m.Name, countWithVerb(len(remaining)), strings.Join(remaining, ", "))
	if spare := len(remaining) - need; spare == 0 {
		text += "; the cluster now loses its quorum if any of them fails"
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Ended, Reason: reason.Reason{Code: reason.MemberRemoved, Text: text}},
		Changes: []policy.Change{&policy.RemoveMember{Name: m.Name}},
	}
}

// wasRemoved reports whether the named member was removed and has not rejoined.
func wasRemoved(s *policy.State, name string) bool {
	m, ok := s.Member(name)
	return ok && !m.Removed.IsZero()
}

// countWithVerb returns n followed by "is" or "are".
func countWithVerb(n int) string {
	if n == 1 {
		return "1 is"
	}
	return fmt.Sprintf("%d are", n)
}

func respondersText(names []string) string {
	switch len(names) {
	case 0:
		return "none responds"
	case 1:
		return "only " + names[0] + " responds"
	}
	return "only " + strings.Join(names, ", ") + " respond"
}

func memberNamesText(s *policy.State) string {
	var names []string
	for m := range s.Members() {
		names = append(names, m.Name)
	}
	if names == nil {
		return "not recorded yet"
	}
	return strings.Join(names, ", ")
}

func decideMoveLeader(s *policy.State, r *MoveLeaderRequest) decision.Decision {
	var others []string
	for _, v := range r.Voters {
		switch {
		case v.Leads && v.Name == r.To:
			return decision.Observef(reason.NothingToDo, 0, "%s is already the leader", v.Name)
		case v.Leads || !v.Answers || wasRemoved(s, v.Name):
			continue
		}
		others = append(others, v.Name)
	}
	switch {
	case len(others) == 0:
		return decision.Refusef(reason.NoSuccessor, "cannot transfer leadership: no other voting member responds")
	case r.To != "" && !slices.Contains(others, r.To):
		return decision.Refusef(reason.NoSuccessor, "%s cannot become leader: it is not a member, does not vote yet, or does not respond; "+
			"eligible members: %s", inventory.Clip(r.To), strings.Join(others, ", "))
	}
	to := r.To
	if to == "" {
		to = "another member"
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Reason{Code: reason.LeaderMoves, Text: "leadership is being transferred to " + to}},
		Changes: []policy.Change{&policy.MoveLeader{To: r.To}},
	}
}

// FinalizeRequest raises the cluster level, which is the version of the raft log format. The caller
// must have verified that every member supports Level.
type FinalizeRequest struct{ Level policy.Level }

// IsRequest marks the type as a request.
func (*FinalizeRequest) IsRequest() {}

func decideFinalize(s *policy.State, r *FinalizeRequest) decision.Decision {
	switch {
	case r.Level > policy.LevelMax || r.Level < policy.LevelMin:
		return decision.Refusef(reason.Level, "this version supports cluster levels %d to %d, not %d", policy.LevelMin, policy.LevelMax, r.Level)
	case r.Level <= s.Level():
		return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("the cluster is already at level %d",
			s.Level())}}
	}
	d := decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Finalized.Textf("the cluster is at level %d from now on: "+
			"versions that do not support this level can no longer be members", r.Level)},
		Changes: []policy.Change{&policy.PutLevel{Level: r.Level}},
	}
	if _, begun := s.AuditHead(); !begun {
		d.Changes = append(d.Changes, &policy.BeginAudit{})
	}
	d.Changes = append(d.Changes, lifecycle.MarkLegacyConfidence(s)...)
	if r.Level >= policy.Level9 {
		d.Changes = append(d.Changes, s.KeepOtherDetectorsLive()...)
	}
	if marks, ids := lifecycle.MarkUncomposed(s); len(ids) > 0 {
		d.Changes = append(d.Changes, marks...)
		d.Verdict.Reason.Text += fmt.Sprintf("; %s overlap, and keep their current rules", record.MitigationList(ids))
	}
	return d
}
