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

// tokenRequest returns a request to create a 24-hour operator token, modified by the change
// functions.
func tokenRequest(name string, change ...func(*decide.CreateTokenRequest)) *decide.CreateTokenRequest {
	r := &decide.CreateTokenRequest{Lifetime: 24 * time.Hour, Token: record.Token{Name: name, Role: "operator", Hash: [32]byte{1}}}
	copy(r.Token.Hash[1:], name)
	for _, f := range change {
		f(r)
	}
	return r
}

// TestCreateTokenValidatesRoleAndFields checks that a valid request creates a token with the
// expected principal, and that each invalid field causes exactly one violation.
func TestCreateTokenValidatesRoleAndFields(t *testing.T) {
	with := func(f func(*record.Token)) func(*decide.CreateTokenRequest) {
		return func(r *decide.CreateTokenRequest) { f(&r.Token) }
	}
	for _, row := range []struct {
		name   string
		change func(*decide.CreateTokenRequest)
		field  string // field of the expected violation; empty if the token is created
		who    record.Principal
	}{
		{"operator", func(*decide.CreateTokenRequest) {}, "", "operator/ci;token=ci"},
		{"detector", with(func(k *record.Token) { k.Role = "detector" }), "", "detector/ci;token=ci"},
		{"detector with a source", with(func(k *record.Token) { k.Role, k.Source = "detector", "fnm-1" }), "", "detector/fnm-1;token=ci"},
		{"customer", with(func(k *record.Token) { k.Role, k.Customer = "customer", "solo-c" }), "", "customer/solo-c/ci;token=ci"},
		{"unknown customer", with(func(k *record.Token) { k.Role, k.Customer = "customer", "solo-x" }), "customer", ""},
		{"customer role without a customer", with(func(k *record.Token) { k.Role = "customer" }), "customer", ""},
		{"operator of a customer", with(func(k *record.Token) { k.Customer = "solo-c" }), "customer", ""},
		{"operator with a source", with(func(k *record.Token) { k.Source = "fnm-1" }), "source", ""},
		{"admin", with(func(k *record.Token) { k.Role = "admin" }), "role", ""},
		{"approver", with(func(k *record.Token) { k.Role = "approver" }), "role", ""},
		{"member", with(func(k *record.Token) { k.Role = "member" }), "role", ""},
		{"no role", with(func(k *record.Token) { k.Role = "" }), "role", ""},
		{"no name", with(func(k *record.Token) { k.Name = "" }), "name", ""},
		{"a name with a token suffix", with(func(k *record.Token) { k.Name = "a;token=b" }), "name", ""},
		{"no hash", with(func(k *record.Token) { k.Hash = [32]byte{} }), "hash", ""},
		{"lifetime too long", func(r *decide.CreateTokenRequest) { r.Lifetime = record.MaxTokenLifetime + 1 }, "lifetime", ""},
		{"lifetime of zero", func(r *decide.CreateTokenRequest) { r.Lifetime = 0 }, "lifetime", ""},
		{"negative call rate", with(func(k *record.Token) { k.PerSecond = -1 }), "per_second", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t)
			w.by = "admin/root"
			d := w.decide(tokenRequest("ci", row.change))
			if row.field != "" {
				if len(d.Violations) != 1 || d.Violations[0].Field != row.field || w.s.TokenCount() != 0 {
					t.Errorf("violations = %+v, TokenCount() = %d, want one violation of %s and 0", d.Violations, w.s.TokenCount(), row.field)
				}
				return
			}
			k, ok := w.s.Token("ci")
			if !ok || k.Principal() != row.who || k.By != "admin/root" || !k.Expires.Equal(w.now.Add(24*time.Hour)) || k.Principal().Token() != "ci" {
				t.Errorf("verdict = %v, token = %+v, want a 24h token for %s, created by admin/root", d.Verdict, k, row.who)
			}
		})
	}
}

// TestTokensAreUniqueAndEndByExpiryOrRevocation checks that token names and hashes are unique, that
// a token ends by expiry or revocation, and that it is deleted TokenMemory later.
func TestTokensAreUniqueAndEndByExpiryOrRevocation(t *testing.T) {
	w := finalizedWorld(t)
	w.by = "admin/root"
	w.must(record.Mitigated, reason.TokenMade, tokenRequest("a"))
	w.must(record.Refused, reason.TokenExists, tokenRequest("a", func(r *decide.CreateTokenRequest) { r.Token.Hash = [32]byte{2} }))
	w.must(record.Refused, reason.TokenExists, tokenRequest("a"))
	w.must(record.Refused, reason.TokenExists, tokenRequest("b", func(r *decide.CreateTokenRequest) { copy(r.Token.Hash[:], tokenRequest("a").Token.Hash[:]) }))
	w.must(record.Mitigated, reason.TokenMade, tokenRequest("c"))
	w.must(record.Refused, reason.UnknownToken, &decide.RevokeTokenRequest{Name: "b"})
	made := w.now
	a, _ := w.s.Token("a")
	if !a.Good(made.Add(24*time.Hour-1)) || a.Good(made.Add(24*time.Hour)) {
		t.Errorf("Good() = %t just before 24h and %t at 24h, want true and false", a.Good(made.Add(24*time.Hour-1)), a.Good(made.Add(24*time.Hour)))
	}
	w.must(record.Ended, reason.TokenRevoked, &decide.RevokeTokenRequest{Name: "c"})
	w.must(record.Observed, reason.NothingToDo, &decide.RevokeTokenRequest{Name: "c"})
	if c, _ := w.s.Token("c"); c.Good(made) || c.RevokedBy != "admin/root" {
		t.Errorf("revoked token = %v, want it invalid and revoked by admin/root", c)
	}
	head, _ := w.s.AuditHead()
	if head != nil && head.Objects[0] != "Token/c" {
		t.Errorf("objects of the last audit record = %v, want Token/c first", head.Objects)
	}
	if diff := cmp.Diff(w.s.Digest(), restored(t, w.s).Digest()); diff != "" {
		t.Errorf("digest after the restore (-want +got):\n%s", diff)
	}
	// The name of a revoked token stays taken until the token is deleted. The leader's periodic
	// LeaseRequest deletes the tokens that are due.
	w.must(record.Refused, reason.TokenExists, tokenRequest("c"))
	w.now = made.Add(record.TokenMemory)
	w.must(record.Observed, reason.Lease, &decide.LeaseRequest{})
	if _, there := w.s.Token("c"); there || w.s.TokenCount() != 1 {
		t.Errorf("TokenMemory after the revocation: token c stored = %t, TokenCount() = %d, want false and 1", there, w.s.TokenCount())
	}
	w.now = made.Add(record.TokenMemory + 24*time.Hour)
	w.must(record.Observed, reason.Lease, &decide.LeaseRequest{})
	if w.s.TokenCount() != 0 {
		t.Errorf("TokenMemory after the expiry: TokenCount() = %d, want 0", w.s.TokenCount())
	}
}

// TestTokenCountIsLimitedToMaxTokens checks that a new token is refused once record.MaxTokens
// tokens are stored.
func TestTokenCountIsLimitedToMaxTokens(t *testing.T) {
	w := finalizedWorld(t)
	for i := range record.MaxTokens {
		w.must(record.Mitigated, reason.TokenMade, tokenRequest(fmt.Sprint("t", i)))
	}
	w.must(record.Refused, reason.TokenLimit, tokenRequest("more"))
}

// TestTokenCreatorOrUserCannotApprove checks that a request made with a token cannot be approved by
// the token's creator, even after a revocation, nor by its user or by a principal of the same name.
// A token that is no longer stored cannot approve either.
func TestTokenCreatorOrUserCannotApprove(t *testing.T) {
	// The token ci is created by admin/root for the person carol. The principal row.by tries to
	// approve a discard that was requested with it.
	for _, row := range []struct {
		name  string
		first []decide.Request // requests by admin/root before the approval
		by    record.Principal
		code  reason.Code
		says  string
	}{
		{"its creator", nil, "admin/root", reason.SecondPerson, ": admin/root created token ci, "},
		{"its creator after revoking it", []decide.Request{&decide.RevokeTokenRequest{Name: "ci"}}, "admin/root", reason.SecondPerson, ": admin/root created token ci, "},
		{"its creator in another role", nil, "approver/root", reason.SecondPerson, ": admin/root created token ci, "},
		{"by a token that is forgotten", nil, "admin/x;token=gone", reason.SecondPerson, "the creator of token gone is no longer known"},
		{"its user", nil, "approver/Carol", reason.SecondPerson, "carol uses that token"},
		{"a person with the token's name", nil, "approver/CI", reason.SecondPerson, "the same name counts as the same person"},
		{"another admin", nil, "admin/ada", reason.Approved, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			sg := inventory.DefaultSafeguards()
			sg.ApprovalAddresses = 1
			w := newWorld(t, append(baseDocs(), sg)...)
			w.by = "admin/root"
			w.must(record.Mitigated, reason.TokenMade, tokenRequest("ci", func(r *decide.CreateTokenRequest) { r.Token.Person = "carol" }))
			k, _ := w.s.Token("ci")
			w.by = k.Principal()
			w.must(record.AwaitsApproval, reason.AwaitsApproval, discard("192.0.2.3/32"))
			w.by = "admin/root"
			for _, r := range row.first {
				w.decide(r)
			}
			w.by = row.by
			if d := w.decide(&decide.ApproveRequest{Mitigation: 1}); d.Verdict.Reason.Code != row.code || !strings.Contains(d.Verdict.Reason.Text, row.says) {
				t.Errorf("verdict = %v, want %s with %q", d.Verdict, row.code, row.says)
			}
		})
	}
}

// TestApprovingTokenCountsAsItsPeople checks that a token which may approve needs a person, and
// that it cannot approve a request of that person or of its creator, whatever credential they used.
func TestApprovingTokenCountsAsItsPeople(t *testing.T) {
	for requester, want := range map[record.Principal]reason.Code{
		"operator/carol":               reason.SecondPerson,
		"operator/script;token=script": reason.SecondPerson,
		"admin/root":                   reason.SecondPerson,
		"operator+approver/dave":       reason.Approved,
	} {
		t.Run(string(requester), func(t *testing.T) {
			sg := inventory.DefaultSafeguards()
			sg.ApprovalAddresses = 1
			w := newWorld(t, append(baseDocs(), sg)...)
			w.by = "admin/ada"
			w.must(record.Mitigated, reason.TokenMade, tokenRequest("script", func(r *decide.CreateTokenRequest) { r.Token.Person = "carol" }))
			w.by = "admin/root"
			phone := tokenRequest("phone", func(r *decide.CreateTokenRequest) { r.Token.Role = "operator+approver" })
			if d := w.decide(phone); d.Verdict.Kind != record.Refused {
				t.Errorf("verdict on a token without a person = %v, want a refusal", d.Verdict)
			}
			phone.Token.Person = "carol"
			w.must(record.Mitigated, reason.TokenMade, phone)
			w.by = requester
			w.must(record.AwaitsApproval, reason.AwaitsApproval, discard("192.0.2.3/32"))
			w.by = "operator+approver/phone;token=phone"
			if d := w.decide(&decide.ApproveRequest{Mitigation: 1}); d.Verdict.Reason.Code != want {
				t.Errorf("verdict = %v, want %s", d.Verdict, want)
			}
		})
	}
}
