// This file recognises texts that are stored without a typed equivalent: in the raft log (verdicts,
// mail events, the services of links, and rates within sentences), in the audit chain (the leader's
// reasons) and in the incident history (verdicts). Existing records contain these texts, so they
// must keep their wording. The packages that write them use the constants below.

package format

import (
	"regexp"
	"strings"
)

const (
	// DrillPrefix begins the verdict on a drill signal.
	DrillPrefix = "drill: "
	// OptionsSeparator precedes the commands that a verdict suggests to the operator.
	OptionsSeparator = ". Options: "
	// NoticeKindsSeparator follows the list of notice kinds that begins the text of a mail event.
	NoticeKindsSeparator = ": "
	// OnLinkPrefix marks a service that runs on a link's address, as in "from udp/4500".
	OnLinkPrefix = "from "
)

// These are the reasons that the leader gives in audit records for its own commands.
const (
	AuditMailed    = "mail to customers"
	AuditEscalated = "the attack outlasts the step"
	AuditExpired   = "lifetime, hold-down time or limit over"
	AuditRenewed   = "still reported"
)

// WrittenRate matches a rate with decimals as rules and documents spell it, such as "2.048Mbps". It
// includes a preceding word "rate", which marks a rate limit.
var WrittenRate = regexp.MustCompile(`(rate )?\b([0-9]{1,3}\.([0-9]+))([kMGT]?)([bp]ps)\b`)

// aclAdvice matches the advice in the verdicts on link and infrastructure addresses.
var aclAdvice = regexp.MustCompile(`; use an infrastructure ACL and call .*#a-link-is-attacked|; filter it with an infrastructure ACL`)

// quotedReport matches the detector's report in a verdict, with its rates and its explanation.
var quotedReport = regexp.MustCompile(`: \S+ reports \S+ on [^()]*? of customer [\w.-]*\w(?: \([^)]*\))?(?: \[[^\]]*\])?`)

// WithoutQuotedReport removes the detector's report from a text that contains a verdict. It is for
// output that describes the attack elsewhere.
func WithoutQuotedReport(text string) string { return quotedReport.ReplaceAllLiteralString(text, "") }

// WithoutACLAdvice removes from a verdict the advice to filter on our own routers.
func WithoutACLAdvice(verdict string) string { return aclAdvice.ReplaceAllLiteralString(verdict, "") }

// WithoutDrillPrefix removes DrillPrefix from a verdict.
func WithoutDrillPrefix(verdict string) string {
	return strings.TrimPrefix(verdict, DrillPrefix)
}

// WithoutOptions removes the suggested commands from a verdict.
func WithoutOptions(verdict string) string {
	text, _, _ := strings.Cut(verdict, OptionsSeparator)
	return text
}

// ParseLinkService returns the name of a stored service, and reports whether the service runs on
// the link's address.
func ParseLinkService(service string) (name string, onLink bool) {
	return strings.CutPrefix(service, OnLinkPrefix)
}

// CutNoticeKinds splits the text of a mail event into its notice kinds, formatted as the suffix of
// a heading, and the remaining text. For other events, the suffix is empty.
func CutNoticeKinds(eventKind, text string) (suffix, rest string) {
	if eventKind != "told" && eventKind != "not-told" {
		return "", text
	}
	kinds, rest, ok := strings.Cut(text, NoticeKindsSeparator)
	if !ok {
		return "", text
	}
	kinds = strings.NewReplacer("begun", "start", "changed", "change", "over", "end").Replace(kinds)
	return " (" + kinds + ")", rest
}

// LeaderReasonText returns the display text for the reason in one of the leader's audit records.
func LeaderReasonText(stored string) string {
	switch stored {
	case AuditMailed:
		return "customer notification status"
	case AuditEscalated:
		return "escalation timer expired"
	case AuditExpired:
		return "timer expired"
	case AuditRenewed:
		return "the attack is still reported"
	default:
		return stored
	}
}
