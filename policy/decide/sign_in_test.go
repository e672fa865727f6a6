package decide_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestSignInRevocationIsScopedAndStored checks which principals a revocation applies to, how long
// it is kept, that it survives a snapshot, and that invalid names are refused.
func TestSignInRevocationIsScopedAndStored(t *testing.T) {
	w := finalizedWorld(t)
	revoke := func(name string) record.Index {
		w.must(record.Ended, reason.SignInsRevoked, &decide.RevokeSignInsRequest{Name: name})
		return w.s.Index()
	}
	// A plain name applies to every role and ignores case. A name with a customer applies only to
	// that customer's user. SignInsRevoked returns the log index of the revocation, or 0.
	first := revoke("Alice")
	customers := revoke("uni-a/bob")
	got := map[record.Principal]record.Index{}
	for _, p := range []record.Principal{"operator/alice", "approver/ALICE;account=x", "admin/alice;token=t", "customer/uni-a/alice", "customer/uni-a/bob", "operator/bob", "viewer/carol"} {
		got[p] = w.s.SignInsRevoked(p)
	}
	if diff := cmp.Diff(map[record.Principal]record.Index{
		"operator/alice": first, "approver/ALICE;account=x": first, "admin/alice;token=t": first, "customer/uni-a/alice": first, "customer/uni-a/bob": customers,
		"operator/bob": 0, "viewer/carol": 0,
	}, got); diff != "" {
		t.Errorf("SignInsRevoked by principal (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(w.s.Digest(), restored(t, w.s).Digest()); diff != "" {
		t.Errorf("digest after the restore (-want +got):\n%s", diff)
	}
	// A revocation is kept for 2 * MaxSignIn.
	w.now = w.now.Add(record.MaxSignIn)
	again := revoke("carol")
	if w.s.SignInsRevoked("operator/alice") != first {
		t.Errorf("after MaxSignIn: SignInsRevoked(alice) = %d, want %d", w.s.SignInsRevoked("operator/alice"), first)
	}
	w.now = w.now.Add(2 * record.MaxSignIn)
	revoke("dave")
	if w.s.SignInsRevoked("operator/alice") != 0 || w.s.SignInsRevoked("viewer/carol") != again {
		t.Errorf("after 3 * MaxSignIn: SignInsRevoked = %d for alice and %d for carol, want 0 and %d", w.s.SignInsRevoked("operator/alice"), w.s.SignInsRevoked("viewer/carol"), again)
	}
	for _, name := range []string{"", "a b", "operator/a/b", "uni-a/", "/x", "alice;account=x"} {
		if d := w.decide(&decide.RevokeSignInsRequest{Name: name}); len(d.Violations) != 1 || d.Violations[0].Field != "name" {
			t.Errorf("revoking %q: verdict = %v, want one violation of the field name", name, d.Verdict)
		}
	}
}

// TestSignInRevocationsAreBounded checks that a revocation is refused while record.MaxRevocations
// recent ones are stored, and is accepted once those have aged out.
func TestSignInRevocationsAreBounded(t *testing.T) {
	w := finalizedWorld(t)
	for i := range record.MaxRevocations {
		w.must(record.Ended, reason.SignInsRevoked, &decide.RevokeSignInsRequest{Name: fmt.Sprint("n", i)})
	}
	w.must(record.Refused, reason.SignInLimit, &decide.RevokeSignInsRequest{Name: "more"})
	w.now = w.now.Add(3 * record.MaxSignIn)
	w.must(record.Ended, reason.SignInsRevoked, &decide.RevokeSignInsRequest{Name: "more"})
}

// TestApproverIsIdentifiedByAccountOrName checks when a requester and an approver count as the same
// person. Two accounts of the same identity provider client are distinguished by account, not by
// name. Otherwise, as with an account and a certificate, the same name also means the same person.
func TestApproverIsIdentifiedByAccountOrName(t *testing.T) {
	// In "account=a1.c1", a1 identifies the account and c1 the client. The code SecondPerson means
	// that the approval is refused.
	for _, row := range []struct {
		name         string
		asks, answer record.Principal
		code         reason.Code
		says         string
	}{
		{"one account in two roles", "operator/alice;account=a1", "approver/alice;account=a1", reason.SecondPerson, "both are the same account at the identity provider"},
		{"one account that was renamed", "operator/alice;account=a1", "approver/ali;account=a1", reason.SecondPerson, "both are the same account at the identity provider"},
		{"two accounts of one name", "operator/alice;account=a1", "approver/alice;account=a2", reason.Approved, ""},
		{"one name at two clients", "operator/alice;account=a1.c1", "approver/alice;account=a2.c2", reason.SecondPerson, "the same name"},
		{"one name before and after an upgrade", "operator/alice;account=a1", "approver/alice;account=a2.oid", reason.SecondPerson, "the same name"},
		{"one subject at two clients", "operator/alice;account=a1.c1", "approver/ali;account=a1.c2", reason.SecondPerson, "cannot approve"},
		{"two people at two clients", "operator/alice;account=a1.c1", "approver/bob;account=a2.c2", reason.Approved, ""},
		{"namesakes at one client", "operator/alice;account=a1.c1", "approver/alice;account=a2.c1", reason.Approved, ""},
		{"two accounts", "operator/alice;account=a1", "approver/bob;account=a2", reason.Approved, ""},
		{"an account, and a certificate of its name", "operator/alice;account=a1", "approver/Alice", reason.SecondPerson, "the same name counts as the same person"},
		{"a certificate, and an account of its name", "operator/alice", "admin/alice;account=a1", reason.SecondPerson, "the same name counts as the same person"},
		{"an account, and another certificate", "operator/alice;account=a1", "approver/bob", reason.Approved, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			sg := inventory.DefaultSafeguards()
			sg.ApprovalAddresses = 1
			w := newWorld(t, append(baseDocs(), sg)...)
			w.by = row.asks
			w.must(record.AwaitsApproval, reason.AwaitsApproval, discard("192.0.2.3/32"))
			w.by = row.answer
			if d := w.decide(&decide.ApproveRequest{Mitigation: 1}); d.Verdict.Reason.Code != row.code || !strings.Contains(d.Verdict.Reason.Text, row.says) {
				t.Errorf("verdict = %v, want %s with %q", d.Verdict, row.code, row.says)
			}
		})
	}
}

// TestTokenCreatorAccountCannotApproveItsRequest checks that the account that created a token
// cannot approve a request made with that token, even under another name. Another account of the
// same name can.
func TestTokenCreatorAccountCannotApproveItsRequest(t *testing.T) {
	sg := inventory.DefaultSafeguards()
	sg.ApprovalAddresses = 1
	w := newWorld(t, append(baseDocs(), sg)...)
	w.by = "admin/alice;account=a1"
	w.must(record.Mitigated, reason.TokenMade, tokenRequest("ci"))
	w.by = "operator/ci;token=ci"
	w.must(record.AwaitsApproval, reason.AwaitsApproval, discard("192.0.2.3/32"))
	w.by = "approver/ali;account=a1"
	w.must(record.Refused, reason.SecondPerson, &decide.ApproveRequest{Mitigation: 1})
	w.by = "approver/alice;account=a2"
	w.now = w.now.Add(time.Second)
	w.must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1})
}
