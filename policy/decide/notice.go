package decide

import (
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
)

// MailedRequest records the delivery results of emails. The leader submits it, usually for many
// emails at once.
type MailedRequest struct {
	Mails []policy.Mailed `level:"3"`
	// Letters holds emails about link addresses. Their Queued field is ignored.
	Letters []links.Letter `level:"3"`
	// Attack, if set, is an attack on a link address, to be recorded and reported to the customer.
	Attack links.Attack `level:"4"`

	Alerts []policy.MailedAlert `level:"6"` // alerts emailed to staff
}

func (*MailedRequest) isRequest() {}

// recordDelivery records the delivery results in r. It ignores results for notices and link emails
// that are no longer queued.
func recordDelivery(s *policy.State, r *MailedRequest) Decision {
	var d Decision
	for _, m := range r.Mails {
		if slices.ContainsFunc(m.Notices, func(k policy.NoticeKey) bool { return noticeIsUnsent(s, k, m.Address) }) {
			d.Changes = append(d.Changes, &policy.NoteMailed{Mailed: m})
		}
	}
	d.Changes = append(d.Changes, letterDeliveryChanges(s, r.Letters)...)
	for _, a := range r.Alerts {
		d.Changes = append(d.Changes, &policy.PutMailedAlert{Alert: a})
	}
	if r.Attack.Link.IsValid() {
		d.Changes = append(d.Changes, s.LinkAttackChanges(r.Attack, links.DayOf(s.At()))...)
	}
	if len(d.Changes) == 0 {
		return observef(reason.NothingToDo, 0, "no queued notice matches these emails")
	}
	d.Verdict = policy.Verdict{Kind: policy.Merged, Reason: reason.Mailed.Textf("the delivery status of %s is recorded",
		format.Plural(len(d.Changes), "email"))}
	return d
}

// noticeIsUnsent reports whether the notice with key k exists and has not yet been sent to address.
func noticeIsUnsent(s *policy.State, k policy.NoticeKey, address string) bool {
	m, ok := s.Mitigation(k.Mitigation)
	return ok && slices.ContainsFunc(m.Notices, func(n policy.Notice) bool { return n.HasKey(k) && !slices.Contains(n.Told, address) })
}
