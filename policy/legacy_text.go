// This file recognises texts that other versions write or that the raft log stores. They must keep
// their wording:
//
//   - OmittedSignature, because an older leader reports omitted signatures only in the text of its
//     verdict.
//   - The prefixes of a BGP notification, because QuarantinedRule stores the notification only as
//     text, and all nodes must agree on whether the quarantine applies.

package policy

import "strings"

// OmittedSignature begins the warning about a signature that got no rule.
const OmittedSignature = "NOT mitigated: signature "

// OmittedSignatures extracts the warnings about omitted signatures from the text of an older node's
// verdict. The text also quotes the detector, so callers should prefer the Omitted field.
func (v *Verdict) OmittedSignatures() string {
	if i := strings.Index(v.Reason.Text, OmittedSignature); i >= 0 {
		return v.Reason.Text[i:]
	}
	return ""
}

// These prefixes begin a BGP notification as GoBGP formats it.
const (
	notificationPrefix = "code "
	headerErrorPrefix  = notificationPrefix + "1("
	updateErrorPrefix  = notificationPrefix + "3("
)

// BlamesRule reports whether a router may have closed its BGP session because of a message that it
// received. It returns false for every NOTIFICATION other than a header or UPDATE error, such as
// hold timer expiry, a prefix limit or an operator's action (RFC 4271 section 4.5). Speakers before
// release 0.1.0 also quarantined rules for those other reasons. Such quarantine records stay in the
// State until they expire, but have no effect.
func BlamesRule(closeReason string) bool {
	if !strings.HasPrefix(closeReason, notificationPrefix) {
		return true
	}
	return strings.HasPrefix(closeReason, headerErrorPrefix) || strings.HasPrefix(closeReason, updateErrorPrefix)
}
