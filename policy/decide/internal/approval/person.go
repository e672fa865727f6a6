package approval

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/admin"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// MayBeSamePerson reports whether the approver may be the same person as the requester: the same
// person in any role, or the creator or holder of a token that either of them uses. It returns true
// if such a token is no longer known.
func MayBeSamePerson(s *policy.State, requester, approver record.Principal) bool {
	_, requesterKnown := admin.TokenCreator(s, requester)
	_, approverKnown := admin.TokenCreator(s, approver)
	if !requesterKnown || !approverKnown {
		return true
	}
	return slices.ContainsFunc(peopleBehind(s, approver), func(p record.Principal) bool { return IsRequester(s, requester, p) })
}

// IsRequester reports whether p is the same person as the requester, or as the creator or holder of
// the requester's token.
func IsRequester(s *policy.State, requester, p record.Principal) bool {
	return slices.ContainsFunc(peopleBehind(s, requester), func(q record.Principal) bool { return samePerson(p, q) })
}

// peopleBehind returns p and, if p uses a token, the people who know that token: its creator and
// its holder.
func peopleBehind(s *policy.State, p record.Principal) []record.Principal {
	people := []record.Principal{p}
	if t, ok := s.Token(p.Token()); ok {
		people = append(people, t.By)
		if t.Person != "" {
			// The role is arbitrary, because a name is the same person in every staff role.
			people = append(people, record.Principal("operator/"+t.Person))
		}
	}
	return people
}

// refuseSamePerson refuses an approval because the approver may be the same person as the
// requester, and explains why.
func refuseSamePerson(s *policy.State, subject string, requester record.Principal, e policy.Entry) decision.Decision {
	var details []string
	switch {
	case requester == e.By:
	case samePerson(requester, e.By) && requester.Account() != "" && strings.EqualFold(requester.Account(), e.By.Account()):
		details = append(details, "both are the same account at the identity provider")
	case samePerson(requester, e.By):
		details = append(details, "the same name counts as the same person in any role")
	default:
		for _, p := range []record.Principal{requester, e.By} {
			if maker, known := admin.TokenCreator(s, p); !known {
				details = append(details, fmt.Sprintf("the creator of token %s is no longer known", p.Token()))
			} else if p.Token() != "" {
				details = append(details, fmt.Sprintf("%s created token %s", maker, p.Token()))
				if t, _ := s.Token(p.Token()); t.Person != "" {
					details = append(details, fmt.Sprintf("%s uses that token", t.Person))
				}
			}
		}
	}
	because := ""
	if len(details) > 0 {
		because = ": " + strings.Join(details, ", ")
	}
	return decision.Refusef(reason.SecondPerson, "%s cannot approve %s, which %s requested%s; "+
		"a different person with role approver or admin must approve it", e.By, subject, requester, because)
}

// samePerson reports whether p and q are the same human: the same principal, or the same name in
// two staff roles (operator, approver or admin). Letter case and the token in use are ignored.
// Detectors, nodes and customers' users match only themselves.
//
// If both have an account at the identity provider, the subjects are compared instead of the names,
// because an account can be renamed and two accounts can share a name. An account has the form
// SUBJECT.CLIENT, and a provider may give one person a different subject for each OIDC client, so
// across clients the names are compared too.
func samePerson(p, q record.Principal) bool {
	if strings.EqualFold(string(p), string(q)) {
		return true
	}
	nameP, pIsPerson := decision.StaffName(p)
	nameQ, qIsPerson := decision.StaffName(q)
	bothStaff := pIsPerson && qIsPerson
	if a, b := p.Account(), q.Account(); bothStaff && a != "" && b != "" {
		subjectA, clientA, _ := strings.Cut(strings.ToLower(a), ".")
		subjectB, clientB, _ := strings.Cut(strings.ToLower(b), ".")
		return subjectA == subjectB || clientA != clientB && nameP == nameQ
	}
	return bothStaff && nameP == nameQ
}
