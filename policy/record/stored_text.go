// This file holds texts that the raft log stores, and that must therefore keep their wording.
// QuarantinedRule stores a BGP notification only as text, and all nodes must agree on whether the
// quarantine applies.

package record

import "strings"

// OmittedSignature begins the warning about a signature that got no rule.
const OmittedSignature = "NOT mitigated: signature "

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
