package display

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// Event returns the display name and the text of an event in a mitigation's history. The API names
// the email events "told", "not-told" and "mail-delayed". The text of a "told" or "not-told" event
// begins with the kinds of notice that the email contained, and Event moves those into the display
// name.
func Event(kind, text string) (string, string) {
	kinds, text := format.CutNoticeKinds(kind, text)
	switch kind {
	case "told":
		kind = "email sent"
	case "not-told":
		kind = "email failed"
	case "mail-delayed":
		kind = "email delayed"
	case "reached":
		kind = "advertised"
	case "not-reached":
		kind = "not advertised"
	}
	return kind + kinds, text
}

// ChangeKind returns the display text for a kind of change in the raft log. For example,
// "PutMitigation" becomes "mitigation updated".
func ChangeKind(kind string) string {
	if text, ok := map[string]string{"PutAttack": "attack report", "PutResult": "request result stored", "NoteMailed": "mail sent", "PutLetter": "link email", "NoteDifferences": "differences recorded"}[kind]; ok {
		return text
	}
	words := strings.ToLower(regexp.MustCompile("([a-z])([A-Z])").ReplaceAllString(kind, "$1 $2"))
	switch verb, object, _ := strings.Cut(words, " "); verb {
	case "put":
		return object + " updated"
	case "delete", "remove":
		return object + " removed"
	case "end":
		return object + " ended"
	default:
		return words
	}
}

// EventHeading is like Event, but returns the titles that the web UI and reports use (see
// EventTitle).
func EventHeading(kind, text string) (string, string) {
	kinds, text := format.CutNoticeKinds(kind, text)
	return EventTitle(kind) + kinds, text
}

// EventTitle returns the title for a kind of event, or for the reason why a mitigation ended, in
// the web UI and in reports. It returns an unknown kind unchanged.
func EventTitle(kind string) string {
	return cmp.Or(map[string]string{
		"started":      "Started",
		"merged":       "Another report merged",
		"cause-over":   "One of the attacks ended",
		"escalated":    "Escalated",
		"step-refused": "Escalation refused",
		"narrowed":     "Narrowed",
		"held":         "Kept unchanged",
		"kept-off":     "Rule withheld from a router",
		"let-in":       "Rule sent to that router again",
		"borne":        "Canary passed",
		"next-tries":   "Canary moved to another router",
		"took-over":    "Replaced another mitigation",
		"quiet":        "Attack paused, hold-down started",
		"revived":      "The attack came back",
		"relaxed":      "De-escalated",
		"reached":      "Rules advertised to the first router",
		"told":         "Customer notified by mail",
		"not-reached":  "Rules not advertised yet",
		"mail-delayed": "Mail to the customer was delayed",
		"not-told":     "Mail to a contact failed",
		"extended":     "Extended",
		"requested":    "Requested",
		"asked":        "Approval requested",
		"approved":     "Approved",
		"rejected":     "Rejected",
		"lapsed":       "Request expired",
		"break-glass":  "Approval bypassed",
		"ended":        "Ended",
		"fell-back":    "Scrubber fallback",
		"offloaded":    "Filtering by the provider",
		"revised":      "Revised by the detector",
		"diverted":     "Diverted to the scrubber",
		"expired":      "Expired",
		"withdrawn":    "Withdrawn",
		"attack-over":  "The attack ended",
		"superseded":   "Replaced by another mitigation",
		"nothing-left": "No target is left",
		"not-approved": "Not approved in time",
	}[kind], kind)
}

// AuditReason returns the display text for the reason in an audit record. The first argument is the
// principal that wrote the record. The leader's own reasons are reworded for display, because their
// stored text is part of the hash chain and cannot change.
func AuditReason(by, reason string) string {
	if !strings.HasPrefix(by, "member/") {
		return RoundRatesUnlessQuoted(by, reason)
	}
	return format.LeaderReasonText(reason)
}
