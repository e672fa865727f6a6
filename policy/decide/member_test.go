package decide_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// finalizedWorld returns a world at LevelMax with baseDocs, to which docs are then applied.
func finalizedWorld(t testing.TB, docs ...inventory.Document) *world {
	t.Helper()
	w := newWorld(t)
	if docs != nil {
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: docs})
	}
	return w
}

func joinRequest(name string) *decide.JoinRequest {
	return &decide.JoinRequest{Member: record.Member{Name: name, RaftAddress: name + ":7500", APIAddress: name + ":7400"}}
}

// voters parses a list of node names. The suffix "*" marks the leader, and "-" a node that does not
// respond.
func voters(text string) (out []record.Voter) {
	for name := range strings.FieldsSeq(text) {
		v := record.Voter{Name: strings.TrimRight(name, "*-"), Answers: !strings.HasSuffix(name, "-"), Leads: strings.HasSuffix(name, "*")}
		out = append(out, v)
	}
	return out
}

// TestFinalizeRaisesClusterLevel checks that the level can be raised, but can neither be lowered
// nor exceed LevelMax.
func TestFinalizeRaisesClusterLevel(t *testing.T) {
	t.Parallel()
	w := worldAt(t, policy.LevelMin, baseDocs()...)
	w.must(record.Refused, reason.Level, &decide.FinalizeRequest{Level: policy.LevelMax + 1})
	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMax})
	w.must(record.Merged, reason.Unchanged, &decide.FinalizeRequest{Level: policy.LevelMax})
	if _, begun := w.s.AuditHead(); !begun || w.s.Level() != policy.LevelMax {
		t.Errorf("after finalizing: Level() = %d, audit begun = %t, want LevelMax and true", w.s.Level(), begun)
	}
	for _, c := range []policy.Change{&policy.PutLevel{Level: policy.LevelFirst}, &policy.PutLevel{Level: policy.LevelMax + 1}} {
		if _, err := w.s.Apply(policy.Entry{Index: w.s.Index() + 1}, []policy.Change{c}); err == nil {
			t.Errorf("Apply(%+v) succeeded, want an error", c)
		}
	}
}

// TestMembersAreRecordedAndJoinsValidated checks how members are recorded and joined: repeated
// requests, duplicate and changed addresses, validation, the member limit and snapshots.
func TestMembersAreRecordedAndJoinsValidated(t *testing.T) {
	t.Parallel()
	w := finalizedWorld(t)
	// The initial members are recorded once. Later records change nothing.
	w.by = "member/n1"
	w.decide(&decide.RecordRequest{Members: []record.Member{joinRequest("n1").Member, joinRequest("n2").Member}})
	if d := w.decide(&decide.RecordRequest{Members: []record.Member{joinRequest("n9").Member}}); len(d.Changes) != 0 {
		t.Errorf("second RecordRequest: decision = %+v, want no changes", d)
	}
	if d := w.decide(&decide.RecordRequest{Members: []record.Member{{Name: "n1", RaftAddress: "elsewhere:7500", APIAddress: "elsewhere:7400"}}}); len(d.Changes) != 0 {
		t.Errorf("RecordRequest with a new address for one of two members: decision = %+v, want no changes", d)
	}
	w.by = "admin/root"
	w.must(record.Merged, reason.MemberJoins, joinRequest("n3"))
	w.must(record.Merged, reason.Unchanged, joinRequest("n3"))
	// A new member may not use the address of another, but a member may change its own.
	twice := joinRequest("n4")
	twice.Member.APIAddress = "n3:7400"
	expectText(t, w.must(record.Refused, reason.MemberExists, twice).Verdict.Reason, "n3", "n4")
	moved := joinRequest("n3")
	moved.Member.APIAddress = "elsewhere:7400"
	w.must(record.Merged, reason.MemberJoins, moved)
	if m, _ := w.s.Member("n3"); m.APIAddress != "elsewhere:7400" || m.By != "admin/root" {
		t.Errorf("Member(n3) = %+v, want API address elsewhere:7400, set by admin/root", m)
	}
	// The name is invalid and the API address is missing.
	d := w.decide(&decide.JoinRequest{Member: record.Member{Name: "a/b", RaftAddress: "x"}})
	var fields []string
	for _, v := range d.Violations {
		fields = append(fields, v.Field)
	}
	if diff := cmp.Diff([]string{"name", "api_address"}, fields); diff != "" {
		t.Errorf("fields with violations (-want +got):\n%s", diff)
	}
	for i := w.s.MemberCount(); i < record.MaxMembers; i++ {
		w.must(record.Merged, reason.MemberJoins, joinRequest(fmt.Sprintf("m%d", i)))
	}
	w.must(record.Refused, reason.MemberLimit, joinRequest("more"))
	again, err := policy.Restore(func(yield func(policy.Record, error) bool) {
		for r := range w.s.Records() {
			if !yield(r, nil) {
				return
			}
		}
	})
	if err != nil || again.Digest() != w.s.Digest() || again.MemberCount() != record.MaxMembers || again.Level() != w.s.Level() {
		t.Errorf("Restore error = %v, want nil and the same digest, member count and level", err)
	}
}

// TestRemoveMemberKeepsQuorum checks that a member is removed only if a majority of the remaining
// voters responds, and that a removed member can join again.
func TestRemoveMemberKeepsQuorum(t *testing.T) {
	t.Parallel()
	// In the list of voters, "*" marks the leader and "-" a node that does not respond.
	for _, row := range []struct {
		name, remove, voters string
		code                 reason.Code
		text                 []string
	}{
		{"one of three", "n3", "n1* n2 n3", reason.MemberRemoved, []string{"n1, n2", "loses its quorum if any of them fails"}},
		{"the one that is dead", "n3", "n1* n2 n3-", reason.MemberRemoved, nil},
		{"the leader", "n1", "n1* n2 n3", reason.MemberRemoved, []string{"n2, n3"}},
		{"a live one while another is dead", "n2", "n1* n2 n3-", reason.QuorumLost, []string{"n1, n3", "only n1 responds", "the quorum is 2"}},
		{"one of two", "n2", "n1* n2", reason.MemberRemoved, []string{"1 is left"}},
		{"the last one", "n1", "n1*", reason.QuorumLost, []string{"only voting member"}},
		{"one that does not vote yet", "n3", "n1* n2", reason.MemberRemoved, nil},
		{"one of five with two dead", "n3", "n1* n2 n3 n4- n5-", reason.QuorumLost, []string{"only n1, n2 respond"}},
		{"a dead one of five with two dead", "n3", "n1* n2 n4 n3- n5-", reason.MemberRemoved, nil},
		{"an unknown member", "n8", "n1* n2 n3", reason.UnknownMember, []string{"n1, n2, n3"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := finalizedWorld(t)
			for _, n := range []string{"n1", "n2", "n3"} {
				w.must(record.Merged, reason.MemberJoins, joinRequest(n))
			}
			d := w.decide(&decide.RemoveRequest{Name: row.remove, Voters: voters(row.voters)})
			if d.Verdict.Reason.Code != row.code {
				t.Fatalf("verdict = %+v, want %s", d.Verdict, row.code)
			}
			expectText(t, d.Verdict.Reason, row.text...)
			m, known := w.s.Member(row.remove)
			if is := known && !m.Removed.IsZero(); is != (row.code == reason.MemberRemoved) {
				t.Errorf("member %+v: removed = %t, want %t", m, is, !is)
			}
			if known && !m.Removed.IsZero() {
				w.must(record.Observed, reason.NothingToDo, &decide.RemoveRequest{Name: row.remove, Voters: voters(row.voters)})
				w.must(record.Merged, reason.MemberJoins, joinRequest(row.remove))
			}
		})
	}
}

// TestJustRemovedMemberDoesNotCountForQuorum checks that a removed member counts neither for the
// quorum nor as a successor, although raft lists it as a voter for a moment longer.
func TestJustRemovedMemberDoesNotCountForQuorum(t *testing.T) {
	t.Parallel()
	w := finalizedWorld(t)
	for _, n := range []string{"n1", "n2", "n3"} {
		w.must(record.Merged, reason.MemberJoins, joinRequest(n))
	}
	// The function remove requests the removal of the named member while raft lists the given
	// voters ("*" marks the leader), and checks the verdict and its text.
	remove := func(kind record.VerdictKind, code reason.Code, name, votes string, text ...string) {
		t.Helper()
		d := w.must(kind, code, &decide.RemoveRequest{Name: name, Voters: voters(votes)})
		expectText(t, d.Verdict.Reason, text...)
	}
	remove(record.Ended, reason.MemberRemoved, "n3", "n1* n2 n3")
	remove(record.Refused, reason.QuorumLost, "n2", "n1* n2 n3", "n3 was removed a moment ago", "try again")
	w.must(record.Refused, reason.NoSuccessor, &decide.MoveLeaderRequest{To: "n3", Voters: voters("n1* n2 n3")})
	remove(record.Ended, reason.MemberRemoved, "n2", "n1* n2", "1 is left to vote: n1")
	for _, votes := range []string{"n1* n2 n3", "n1* n2", "n1*"} {
		remove(record.Refused, reason.QuorumLost, "n1", votes, "only voting member")
	}
}

// TestOldestRemovedMembersArePruned checks that after 70 members have joined and been removed, the
// State has forgotten the first one and still knows the last.
func TestOldestRemovedMembersArePruned(t *testing.T) {
	t.Parallel()
	w := finalizedWorld(t)
	// The State remembers at most 64 removed members.
	for i := range 70 {
		name := fmt.Sprintf("m%d", i)
		w.must(record.Merged, reason.MemberJoins, joinRequest(name))
		w.must(record.Ended, reason.MemberRemoved, &decide.RemoveRequest{Name: name, Voters: voters("n1*")})
		w.now = w.now.Add(1)
	}
	_, first := w.s.Member("m0")
	_, last := w.s.Member("m69")
	if first || !last {
		t.Errorf("after 70 removals: first member known = %t, last = %t, want false and true", first, last)
	}
}

// TestLeadershipMovesOnlyToRespondingVoter checks that leadership is transferred only to another
// voter that responds, and that naming the current leader changes nothing.
func TestLeadershipMovesOnlyToRespondingVoter(t *testing.T) {
	t.Parallel()
	// An empty target means any eligible member. In the list of voters, "*" marks the leader and
	// "-" a node that does not respond.
	for _, row := range []struct {
		to, voters string
		code       reason.Code
	}{
		{"", "n1* n2 n3", reason.LeaderMoves},
		{"n3", "n1* n2 n3", reason.LeaderMoves},
		{"n1", "n1* n2 n3", reason.NothingToDo},
		{"n3", "n1* n2 n3-", reason.NoSuccessor},
		{"n4", "n1* n2 n3", reason.NoSuccessor},
		{"", "n1*", reason.NoSuccessor},
	} {
		d := finalizedWorld(t).decide(&decide.MoveLeaderRequest{To: row.to, Voters: voters(row.voters)})
		if d.Verdict.Reason.Code != row.code {
			t.Errorf("move leader to %q with voters %s: verdict = %+v, want %s", row.to, row.voters, d.Verdict, row.code)
		}
	}
}
